#!/bin/bash
# Arguments: DIR PACKAGE... Unpacks these packages and all that they need into DIR/root.ext4, and installs nothing on this machine.
# With PostgreSQL among them, DIR/database.ext4 gets pgbench's tables.
set -euo pipefail
umask 022
export LC_ALL=C PATH=$PATH:/usr/sbin:/sbin
dir=$1
shift
packages=" $* "
has() { [[ $packages == *" $1 "* ]]; }
cd "$dir"
mkdir -p debs/partial root/{apps,data,dev/shm,proc,sys,tmp} root/usr/{bin,lib,lib64,sbin}
ln -s usr/{bin,lib,lib64,sbin} root/

# apt is told that nothing is installed.
apt-get install -qq --download-only --no-install-recommends -o APT::Sandbox::User=root -o Debug::NoLocking=1 \
    -o Dir::State::status=/dev/null -o Dir::Cache="$dir/debs" -o Dir::Cache::archives="$dir/debs" coreutils dash util-linux "$@"
# Unpacking takes longest, so large packages that no guest opens are left out.
rm -f debs/{gfortran-,lammps-data,libllvm,libperl,libz3,locales,perl,python3}* debs/{lib?san,*mathjax}*
has gcc || rm -f debs/{binutils,cpp-,gcc-}* debs/*-dev_*
for package in debs/*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar -x -C root --keep-directory-symlink --exclude=./usr/share/{locale,man}
done

# What the packages' own scripts would have done.
libraries=/usr/lib/x86_64-linux-gnu
printf '%s\n' $libraries{,/blas,/lapack} > root/etc/ld.so.conf
ldconfig -r root
ln -sf dash root/bin/sh
printf '%s\n' root:x:0:0::/tmp:/bin/sh postgres:x:70:70::/tmp:/bin/sh > root/etc/passwd
echo root:x:0: > root/etc/group
echo 127.0.0.1 localhost guest > root/etc/hosts
chmod 1777 root/tmp root/dev/shm
install -m 666 /dev/null root/dev/null

# The input of the compressors. None of them looks back more than 1 MiB, and so none sees a repetition.
head -c 1500000 root$libraries/libc.so.6 > root/apps/sample

if has openmpi-bin; then
    ln -sf mpirun.openmpi root/bin/mpirun
    # Open MPI 4, which has orted, calls its shared memory vader. Probing for other transports would delay the start.
    if [ -e root/bin/orted ]; then memory=vader; else memory=sm; fi
    printf '%s\n' pml=ob1 btl=self,$memory osc=sm plm_rsh_agent=sh > root/etc/openmpi/openmpi-mca-params.conf
fi

if has lammps; then
    cat > root/apps/melt.lmp <<'END'
# 500 Lennard-Jones atoms: so few that an emulated time step takes milliseconds, as that of a real job does.
lattice fcc 0.8
region box block 0 5 0 5 0 5
create_box 1 box
create_atoms 1 box
mass 1 1.0
velocity all create 2.0 1
pair_style lj/cut 2.5
pair_coeff 1 1 1.0 1.0
fix 1 all nve
thermo_style custom step
thermo_modify flush yes
thermo 21
run 2000000000
END
fi

if has gromacs; then
    # 216 water molecules, for the same reason.
    printf '%s\n' '#include "oplsaa.ff/'{forcefield,spc}'.itp"' '[ system ]' water '[ molecules ]' 'SOL 216' > root/apps/water.top
    printf '%s\n' integrator=md dt=0.002 nsteps=2000000000 nstlog=0 nstenergy=0 nstlist=10 coulombtype=reaction-field rcoulomb=0.6 \
        rvdw=0.6 tcoupl=v-rescale tc-grps=system tau-t=0.5 ref-t=300 gen-vel=yes gen-temp=300 gen-seed=1 > root/apps/water.mdp
    unshare --fork --kill-child --pid --net --mount-proc --root=root --wd=/apps \
        /bin/gmx -quiet grompp -f water.mdp -p water.top -c /usr/share/gromacs/top/spc216.gro -o water.tpr -maxwarn 3
fi

if has raxml; then
    # Five related sequences, and one tree many times, so that each evaluation is the same work.
    awk 'BEGIN { srand(1); print 5, 800; for (t = 0; t < 5; t++) { s = ""
        while (length(s) < 800) s = s substr("ACGT", 1 + (rand() < 0.3 ? int(4 * rand()) : length(s) % 4), 1)
        print "t" t, s } }' > root/apps/genes.phy
    printf '((t0,t1),(t2,t3),t4);\n%.0s' {1..30000} > root/apps/trees
fi

if has gcc; then
    zcat -f root/usr/share/doc/zlib1g-dev/examples/zpipe.c* > root/apps/zpipe.c
fi

if has nginx-light; then
    { seq -f '<p>Paragraph %g</p>' 50; echo '<!-- end -->'; } > root/apps/index.html
    cat > root/apps/nginx.conf <<'END'
daemon off;
user root;
pid /tmp/nginx.pid;
events {}
http {
    access_log off;
    keepalive_requests 1000000000;
    server { listen 80; root /apps; }
}
END
    # nginx makes directories there, and the image is read-only.
    rm -rf root/var/lib/nginx
    ln -s /tmp root/var/lib/nginx
fi

if has postgresql; then
    ln -sr root/usr/lib/postgresql/*/bin root/apps/postgres
    chown 70:70 root/data
    # The server ends with its PID namespace, whatever happens.
    unshare --fork --kill-child --pid --net --ipc chroot --userspec=70:70 root /bin/sh -e <<'END'
export PATH=/apps/postgres:/bin PGDATA=/data/tables
initdb --auth=trust --no-sync
printf '%s\n' "jit = off" "listen_addresses = ''" "unix_socket_directories = '/tmp'" >> $PGDATA/postgresql.conf
pg_ctl --log=/tmp/log start
pgbench --host=/tmp --username=postgres --initialize --quiet --scale=2 postgres
pg_ctl stop
END
    mke2fs -q -t ext4 -E lazy_itable_init=0 -d root/data database.ext4 768M
    rm -r root/data/tables
fi

rm -rf root/usr/share/doc
mke2fs -q -t ext4 -O ^has_journal -d root root.ext4 "$((2 * $(du -sm root | cut -f 1)))M"
rm -rf debs root
sync ./*.ext4
