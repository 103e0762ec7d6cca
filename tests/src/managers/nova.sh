#!/bin/bash
# Arguments: DIR controller|compute [ADDRESS]. Inside a plain host: starts Debian 13's OpenStack in the background, and returns once it
# answers. All hosts share DIR, and so the instances' disks. The controller is hosta.
set -euo pipefail
dir=$1
cd "$dir"
export PATH=$dir/bin:$PATH PYTHONPATH=$dir/site HOME=$dir

start() { setsid "${@:2}" </dev/null >>"$dir/log/$1.log" 2>&1 & }
await() { for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep .5; done; "$@"; }
listens() { : <"/dev/tcp/hosta/$1"; }
serve() { start "$1" gunicorn --bind "0.0.0.0:$2" --threads 4 --timeout 300 --preload --pythonpath "$dir/site" "wsgi:load('$1', '$3')"; }
service() { start "$1-$HOSTNAME" python3 -c "from nova.cmd.$1 import main; main()" --config-file "$dir/nova/nova.conf" "${@:2}"; }

# Begins a section by which a service acts as the admin.
admin() {
  printf '%s\n' "[$1]" auth_type=password "auth_url=$OS_AUTH_URL" {username,password,project_name}=admin {user,project}_domain_id=default
}

# Writes the configuration of service $1, with standard input at its end.
configure() {
  mkdir -p "$1"
  { cat <<END
[DEFAULT]
transport_url = rabbit://guest:guest@hosta/
state_path = $dir/$1
[oslo_concurrency]
lock_path = $dir/$1
[database]
connection = mysql+pymysql://root@hosta/$1
$(admin keystone_authtoken)
interface = public
www_authenticate_uri = http://hosta:5000/v3
END
    cat; } >"$1/$1.conf"
}

configure_all() {
  configure keystone <<END
[identity]
password_hash_rounds = 4
[fernet_tokens]
key_repository = $dir/keystone/keys
[fernet_receipts]
key_repository = $dir/keystone/keys
[token]
expiration = 86400
END
  configure placement <<END
[placement_database]
connection = mysql+pymysql://root@hosta/placement
END
  configure glance <<END
[DEFAULT]
workers = 1
enabled_backends = files:file
[glance_store]
default_backend = files
$(printf "[%s]\nfilesystem_store_datadir = $dir/glance/%s\n" files files os_glance_staging_store staging os_glance_tasks_store tasks)
[paste_deploy]
flavor = keystone
config_file = /usr/share/glance-common/glance-api-paste.ini
END
  configure neutron <<END
[DEFAULT]
core_plugin = ml2
service_plugins =
api_paste_config = /usr/share/neutron-common/api-paste.ini
notify_nova_on_port_status_changes = false
notify_nova_on_port_data_changes = false
dhcp_agent_notification = false
[ml2]
type_drivers = local
tenant_network_types = local
mechanism_drivers = bridge
END
  configure nova <<END
[DEFAULT]
compute_driver = libvirt.LibvirtDriver
osapi_compute_workers = 1
instances_path = $dir/instances
vif_plugging_timeout = 0
shutdown_timeout = 0
[api_database]
connection = mysql+pymysql://root@hosta/nova_api
[wsgi]
api_paste_config = /usr/share/nova-common/api-paste.ini
[conductor]
workers = 1
[scheduler]
workers = 1
[compute]
live_migration_wait_for_vif_plug = false
[libvirt]
virt_type = qemu
cpu_mode = custom
cpu_models = Nehalem
cpu_model_extra_flags = rdtscp
snapshots_directory = $dir/snapshots
[vnc]
enabled = false
[serial_console]
enabled = true
$(admin placement)
$(admin neutron)
$(printf '[%s]\nhelper_command = privsep-helper\n' nova_sys_admin vif_plug_linux_bridge_privileged)
END
}

controller() {
  mkdir -p bin log instances site/bridge-1.dist-info /run/ram/db
  printf '[neutron.ml2.mechanism_drivers]\nbridge = bridge:Driver\n' >site/bridge-1.dist-info/entry_points.txt
  printf 'Name: bridge\nVersion: 1\n' >site/bridge-1.dist-info/METADATA
  # Before a resize, Nova asks the other host by ssh whether it has the same directory.
  # shellcheck disable=SC2016 # for that script
  printf '#!/bin/sh\nshift 3; exec sh -c "$*"\n' | install /dev/stdin bin/ssh
  configure_all

  echo 'loopback_users = none' >rabbitmq.conf
  start rabbitmq env RABBITMQ_{MNESIA_BASE=/run/ram/rabbitmq,LOG_BASE="$dir/log",CONFIG_FILE="$dir/rabbitmq.conf"} \
    RABBITMQ_ENABLED_PLUGINS_FILE="$dir/plugins" /usr/lib/rabbitmq/bin/rabbitmq-server
  mariadb-install-db --no-defaults --datadir=/run/ram/db --user=root >log/mariadb.log
  start mariadb mariadbd --no-defaults --datadir=/run/ram/db --user=root --socket=/run/ram/db/socket --skip-grant-tables \
    --character-set-server=utf8 --skip-name-resolve
  await listens 3306
  printf 'create database %s;' keystone placement glance neutron nova nova_api nova_cell0 | mariadb --socket=/run/ram/db/socket
  neutron-db-manage --config-file neutron/neutron.conf upgrade heads &
  local slowest=$!
  manage() { "$1-manage" --config-file "$1/$1.conf" "${@:2}"; }
  manage keystone db_sync
  manage keystone fernet_setup --keystone-user root --keystone-group root
  manage keystone bootstrap --bootstrap-password admin --bootstrap-public-url http://hosta:5000/v3 --bootstrap-region-id one
  serve keystone 5000 keystone.wsgi.api
  manage placement db sync
  manage glance db_sync
  manage nova api_db sync
  manage nova cell_v2 map_cell0
  manage nova cell_v2 create_cell
  manage nova db sync
  wait $slowest
  await listens 5672
  for api in compute:8774/v2.1 placement:8778 image:9292 network:9696; do
    echo "service create --name ${api%:*} ${api%:*}"
    echo "endpoint create --region one ${api%:*} public http://hosta:${api#*:}"
  done | xargs -L1 openstack >/dev/null
  serve placement 8778 placement.wsgi.api
  serve neutron 9696 neutron.wsgi.api
  start glance python3 -c 'from glance.cmd.api import main; main()' --config-file "$dir/glance/glance.conf"
  start nova python3 -c 'from nova.cmd.api_os_compute import main; main()' --config-file "$dir/nova/nova.conf"
  await listens 8778
  service conductor
  service scheduler
  for port in 8774 9292 9696; do await listens $port; done
  xargs -L1 openstack >/dev/null <<END
role add --user admin --project admin service
network create net
subnet create --network net --no-dhcp --subnet-range 10.77.0.0/24 --allocation-pool start=10.77.0.100,end=10.77.0.200 net
END
}

compute() {
  mkdir "$HOSTNAME"
  printf '[DEFAULT]\nmy_ip = %s\nstate_path = %s\n[api_database]\nconnection =\n[serial_console]\nproxyclient_address = %s\n' "$1" "$dir/$HOSTNAME" "$1" >"$HOSTNAME/nova.conf"
  service compute --config-file "$dir/$HOSTNAME/nova.conf"
  await grep -q 'Final resource view\|Compute_service record\|Created resource provider' "log/compute-$HOSTNAME.log"
  nova-manage --config-file nova/nova.conf cell_v2 discover_hosts
}

"${@:2}"
