//! With default settings, status 0 means that a job got its input, and that its results are whole and at home.

use trimtab_tests::outcome::can_run_with;
use trimtab_tests::scenario::vcluster::random;
use trimtab_tests::{Nodes, Site, live};

/// Runs a script in the site's directory `dir`, where `run` starts a job on small nodes and `vc` is trimtab-vc. It must say all of `words`.
#[track_caller]
fn says(site: &Site, dir: &str, script: &str, words: &[&str]) {
    let (vc, dir) = (site.services[0].inner(&[]), site.work().join(dir));
    let start = format!("vc() {{ {vc} \"$@\"; }}; run() {{ vc run --mem 128M \"$@\"; echo \"status $?\"; }}");
    let script = format!("exec 2>&1 < /dev/null; mkdir -p {0}; cd {0}; {start}\n{script}; :", dir.display());
    let said = site.host(0).exec(&["bash", "-c", &script]).unwrap() + "\n";
    println!("{said}");
    let missing: Vec<_> = words.iter().filter(|word| !said.contains(**word)).collect();
    assert!(missing.is_empty(), "{missing:?} in\n{said}");
}

#[test]
fn live_results_come_home_without_any_option() {
    let site = live!(Site::of(2).vcd(Nodes::Containers, "grace_s = 60\nshared = ['$WORK/shared']"));
    let twice = r#"echo 21 > input; echo own > result
        run -n 2 --name job --in input -- sh -c 'echo $((2 * $(cat input))) > result; touch first'
        run -n 1 --name job --in . -- sh -c 'ls -R > result'; echo $(cat result trimtab-results/job-1.~1~/result trimtab-results/job-1/*).
        rm -r trimtab-results; run -n 1 -- true; echo $(ls -A)."#;
    let said = [
        "2 files came back, to trimtab-results/job-1;",
        "own 42 .: input result trimtab-results ./trimtab-results:.",
        "no file came back",
        "0\ninput result.",
    ];
    says(&site, "twice", twice, &said);

    let links = r#"run -n 2 --script --out out -- sh -c 'mkdir work final; for i in $(seq 30); do echo $i > work/$i; ln -s $PWD/work/$i final/$i; done
        cd; echo astray > .result'; echo $(cat out/*/final/* | wc -l) $(cat out/*/outside/*/root/.result)."#;
    says(&site, "links", links, &["status 0\n30 astray."]);

    let in_place = "echo old > input; mkdir new; echo new > new/input; run -n 1 --in new/input -- cat input; run -n 1 --in input -- cat input";
    says(
        &site,
        "shared/job",
        in_place,
        &["--in new/input would not reach the job", "status 125\n", "old\n", "files are in place"],
    );
    site.down().unwrap();
}

#[test]
fn live_a_job_sees_the_end_of_its_input_only_where_that_ends() {
    let site = live!(Site::of(1).vcd(Nodes::Containers, "grace_s = 60"));
    let detached = "seq 2000 > lines; run -n 1 --name a --detach -- wc -l < lines; vc attach a
        seq 3000 | run -n 1 --name b --detach -- wc -l; vc attach b";
    says(&site, "input", detached, &["\n2000\n", "\n3000\n"]);
    // timeout signals its whole process group, as a hangup does.
    let hung_up = format!(
        "timeout -s HUP 10 sh -c '(echo 1; sleep 99) | {} run -n 1 --name c --for 25s -- wc -l'; vc attach c; echo status $?",
        site.services[0].inner(&[])
    );
    says(&site, "input", &hung_up, &["standard input is cut off", "its time is up", "status 125"]);
    site.down().unwrap();
}

/// Open MPI 5.0 repeats bytes once the rank's pipe has been full.
#[test]
fn live_a_rank_that_reads_slowly_gets_its_input_once() {
    let site = live!(Site::of(1).vcd(Nodes::Containers, "grace_s = 60"));
    let script = r#"seq 100000 > lines; slow='sleep 2; busybox dd bs=512 2> /dev/null | head -c 999999 | md5sum'
        { run -n 1 -- sh -c "$slow" < lines; cat lines | run -n 1 --script -- sh -c "mpirun -n 1 sh -c '$slow'"
          run -n 1 --in lines --script -- sh -c "srun sh -c '$slow' < lines"
          run -n 1 --name a --detach -- sh -c "$slow" < lines; vc attach a; } | echo right $(grep -c "$(md5sum < lines)")."#;
    says(&site, "input", script, &["right 4."]);
    site.down().unwrap();
}

/// From Linux 6.12 on, `write` needs no page of its own.
#[test]
fn heavy_nodes_that_write_their_own_pages_of_one_file_lose_nothing() {
    let site = live!(can_run_with("cc"), Site::of(2).vcd(Nodes::Guests, "boot_s = 600"));
    random::compile(site.work()).unwrap();
    let script = r#"truncate -s 64K map write
        run -n 2 --in ../touches --in map --in write -- sh -c 'rank=$OMPI_COMM_WORLD_RANK; touch $rank; until [ -e $((1 - rank)) ]; do sleep .1; done
          step=4096; ./touches map map $((rank * step)) map$rank
          [ $(uname -r | awk -F. "{ print 100 * \$1 + \$2 }") -lt 612 ] || step=8; ./touches write write $((rank * step)) write$rank'
        echo $(cat trimtab-results/*/{map,write} | tr -s '\0' ' ')."#;
    says(&site, "pages", script, &["status 0\nmap0 map1 write0 write1 ."]);
    site.down().unwrap();
}

#[test]
fn heavy_a_job_ends_by_flushing_its_nodes_and_naming_what_ran_out() {
    let site = live!(can_run_with("cc"), Site::of(2).vcd(Nodes::Guests, "boot_s = 600"));
    random::compile(site.work()).unwrap();
    let mapped = "run -n 2 --in ../touches -- sh -c './touches count counter 50 && ./touches map field.$OMPI_COMM_WORLD_RANK 0 whole'
        echo $(cat trimtab-results/*/*).";
    says(&site, "mapped", mapped, &["status 0\n100 wholewhole."]);
    let full = "run -n 1 --out out -- sh -c 'head -c 80000000 /dev/zero > temporary; md5sum temporary > result; rm temporary'";
    says(&site, "full", full, &["was full on run-", "1 file came back", "status 125"]);
    says(
        &site,
        "memory",
        "run -n 1 -- sh -c 'tail /dev/zero; :'",
        &["out of memory; raise --mem", "status 125"],
    );
    site.down().unwrap();
}

#[test]
fn heavy_output_that_a_restart_has_changed_does_not_end_with_0() {
    let site = live!(Site::of(1).vcd(Nodes::Guests, "boot_s = 600\n[park]\ndir = '$WORK/parked'"));
    let script = r#"job() { seq 5 | run -n 1 --name job --checkpoint-every 1h -- sh -c "echo begun; until [ -e /tmp/go ]; do sleep 1; done
            $1; cat; echo printed; until [ -e /tmp/stop ]; do sleep 1; done" | cat > said & }
        for print in 'echo same' 'date'; do
          : > said; job "$print"; until grep -q begun said; do sleep 1; done; vc checkpoint job
          vc ssh job -- touch /tmp/go; until grep -q printed said; do sleep 1; done
          vc restart job; vc ssh job -- touch /tmp/go /tmp/stop; wait; echo $(cat said).
        done"#;
    says(
        &site,
        "restart",
        script,
        &["begun same 1 2 3 4 5 printed status 0.", "not that of one undisturbed run", "status 125."],
    );
    site.down().unwrap();
}
