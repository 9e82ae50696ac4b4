# shellcheck shell=bash
# What the manual's pages take for granted: hosts, running clusters, and the failures that runbooks repair.
#
# scene__PAGE runs before a page's first command, and scene__PAGE__HEADING before the first command below that
# heading. Scenes run on the workstation, 10.0.0.100. STAGE is an empty directory, and DOCUMENT is the file.

HOSTS=(infra1 infra2 infra3)
CLUSTER=infra1=http://10.0.0.1:2380,infra2=http://10.0.0.2:2380,infra3=http://10.0.0.3:2380
ENDPOINTS=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379

retry() { until "$@" >/dev/null 2>&1; do sleep 0.2; done; }
ctl() (
  export ETCDCTL_ENDPOINTS=$ENDPOINTS
  # shellcheck source=/dev/null
  [ ! -e cluster/admin.env ] || source cluster/admin.env
  quorractl "$@"
)
each() { for host in "${HOSTS[@]}"; do on "$host" "$@"; done; }

# Creates the hosts, each with its own network address, /etc and /var/lib.
hosts() {
  local host directory
  mkdir "$STAGE/etc"
  cp -RL /etc/{passwd,group,nsswitch.conf,ssl} "$STAGE/etc" 2>/dev/null || true
  cp -a /etc/{alternatives,ld.so.cache} "$STAGE/etc" 2>/dev/null || true
  mkdir "$STAGE/etc/default"
  echo "nameserver 10.0.0.100" >"$STAGE/etc/resolv.conf"
  echo "127.0.0.1 localhost" >"$STAGE/etc/hosts"
  sed -i '/^\(quorra\|etcd\):/d' "$STAGE"/etc/{passwd,group}
  printf '%s:x:0:0::/:/bin/false\n' quorra etcd >>"$STAGE/etc/passwd"
  printf '%s:x:0:\n' quorra etcd >>"$STAGE/etc/group"
  mount --bind "$STAGE/etc" /etc
  ip link add name lan type bridge
  ip address add 10.0.0.100/24 dev lan
  ip link set lan up
  for host in "${HOSTS[@]}"; do
    directory=$STAGE/$host
    mkdir -p "$directory"/{home,lib/{quorra,etcd}}
    cp -a "$STAGE/etc" "$directory"
    unshare --net --mount --uts sh -c "echo \$\$ >'$directory/pid'; exec sleep infinity" >/dev/null &
    retry test -s "$directory/pid"
    ip link add name "$host" type veth peer name eth0 netns "$(cat "$directory/pid")"
    ip link set "$host" master lan up
    on "$host" sh -ec "mount --bind '$directory/etc' /etc; mount --bind '$directory/lib' /var/lib
      ip link set lo up; ip address add 10.0.0.${host#infra}/24 dev eth0; ip link set eth0 up"
  done
}

# cluster UNIT [SETTING...]: starts quorra or etcd on the hosts of HOSTS, as the clustering page does.
cluster() {
  local unit=$1 host address
  shift
  for host in "${HOSTS[@]}"; do
    address=10.0.0.${host#infra}
    printf '%s\n' "ETCD_NAME=$host" "ETCD_DATA_DIR=/var/lib/$unit/data" \
      "ETCD_LISTEN_CLIENT_URLS=http://$address:2379,http://127.0.0.1:2379" \
      "ETCD_ADVERTISE_CLIENT_URLS=http://$address:2379" \
      "ETCD_LISTEN_PEER_URLS=http://$address:2380" "ETCD_INITIAL_ADVERTISE_PEER_URLS=http://$address:2380" \
      "ETCD_INITIAL_CLUSTER=$CLUSTER" ETCD_INITIAL_CLUSTER_TOKEN=production "$@" >"$STAGE/$host/etc/default/$unit"
  done
  each systemctl start --no-block "$unit"
  retry ctl put greeting hello
}

# Before `hosts`: a directory /mnt/backups that all hosts share.
shared_disk() { mkdir -p "$STAGE/mnt/backups"; mount --bind "$STAGE/mnt" /mnt; }

# new_volume HOST: mounts an empty volume at the data directory, in place of any earlier one.
new_volume() {
  local data=/var/lib/quorra/data volume
  volume=$(mktemp -d "$STAGE/$1/volume.XXXXXX")
  mkdir -m 700 "$volume/lost+found"
  on "$1" sh -ec "if mountpoint -q $data; then umount $data; fi; mkdir -p $data; mount --bind '$volume' $data"
}

# secure_cluster [SETTING...]: what the security page sets up, on the hosts of MEMBERS or else on all.
# INIT_FLAGS go to `init`. If VOLUMES is set, each host's data directory is a mount point.
secure_cluster() {
  local host members=()
  hosts
  [ -z "${VOLUMES:-}" ] || for host in "${HOSTS[@]}"; do new_volume "$host"; done
  for host in ${MEMBERS:-${HOSTS[*]}}; do members+=("$host=10.0.0.${host#infra}"); done
  quorractl init "${members[@]}" "${INIT_FLAGS[@]}"
  printf '%s\n' "$@" >>cluster/settings.env
  quorractl settings sync
  for host in "${members[@]%=*}"; do
    on "$host" "$PWD/cluster/members/$host/install"
  done
  retry ctl endpoint health
  retry ctl auth enable --create-root --user root --password-file cluster/root.password
  ctl put greeting hello
}

# install_all [ARGUMENT...]: runs each member's install script on its host.
install_all() { for host in "${HOSTS[@]}"; do on "$host" "$PWD/cluster/members/$host/install" "$@"; done; }

# single_member UNIT: `cluster` on infra1 alone.
single_member() {
  local HOSTS=(infra1) CLUSTER=${CLUSTER%%,*} ENDPOINTS=${ENDPOINTS%%,*}
  cluster "$1"
}

# Stops both services and deletes their data.
wipe() { on "$1" sh -ec 'systemctl stop quorra; systemctl stop etcd; rm -rf /var/lib/quorra/* /var/lib/etcd/*'; }
wipe_all() { for host in "${HOSTS[@]}"; do wipe "$host"; done; }

# crash HOST...: kills these members, and waits until they have exited.
crash() {
  local host
  for host; do kill -KILL "$(cat "$STAGE/$host/quorra.pid")"; done
  for host; do retry test ! -e "$STAGE/$host/quorra.pid"; done
}

# Waits until every member has applied the last write of `secure_cluster`, for which a quorum was enough.
await_replication() { for host in "${HOSTS[@]}"; do retry ctl --endpoints "10.0.0.${host#infra}:2379" get greeting; done; }

# await_log HOST TEXT: waits until the member has logged this text since its last start.
await_log() { retry grep "$2" "$STAGE/$1/quorra.log"; }

doctor_prints() { ctl doctor | grep "$1"; }

# fill KEY...: writes values of 100 kB to these keys in turn, until the cluster is out of space.
fill() {
  local key output
  while true; do
    for key; do
      output=$(head -c 100000 /dev/zero | ctl put "$key" 2>&1) || [[ $output != *"space exceeded"* ]] || return 0
    done
  done
}

# Serves the A, PTR and SRV records of the zone that the clustering page shows, for each host.
dns() {
  local records
  mapfile -t records < <(for n in 1 2 3; do sed "s/infra1/infra$n/; s/10.0.0.1$/10.0.0.$n/" "$DOCUMENT"; done | awk '
    $3 == "A" { print "--host-record=" $1 "," $4 }
    $3 == "SRV" { print "--srv-host=" $1 "," $7 "," $6 }' | sed 's/\.,/,/g')
  dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/example.com/ "${records[@]}" \
    >/dev/null 2>&1 &
}

scene__clustering() { hosts; }
scene__clustering__etcd_discovery() {
  wipe_all
  quorra --enable-discovery-service --listen-client-urls http://10.0.0.100:2379 \
    --advertise-client-urls http://10.0.0.100:2379 2>/dev/null &
}
scene__clustering__dns_discovery() { wipe_all; each rm /etc/default/quorra; dns; }

scene__getting_started__connect_from_a_program() {
  secure_cluster
  ctl role add app
  ctl role grant-permission app readwrite /app/ --prefix
  ctl user add app:change-me
  ctl user grant-role app app
}

scene__http_api__tls_and_authentication() { secure_cluster; }

scene__security() { hosts; }
# The install script must refuse another member's host, another cluster's keys, unknown data, and a mixed or broken copy.
scene__security__rotate_or_revoke_a_certificate() {
  local install=$PWD/cluster/members/infra2/install
  on infra1 "$install" 2>&1 | grep "belongs to another member"
  on infra1 mv /etc/default/quorra settings
  on infra1 "$install" 2>&1 | grep "already holds a member"
  quorractl init --dir other infra1=10.0.0.1
  on infra1 "$PWD/other/members/infra1/install" --no-start 2>&1 | grep "is not of this cluster"
  mkdir -p elsewhere/member
  echo "ETCD_DATA_DIR=$PWD/elsewhere" >unnamed
  on infra1 cp "$PWD/unnamed" /etc/default/quorra
  on infra1 "$install" --no-start 2>&1 | grep "belongs to the member in"
  on infra1 mv settings /etc/default/quorra
  cp -r cluster/members/infra1 broken
  cp other/members/infra1/server.crt broken
  on infra1 "$PWD/broken/install" 2>&1 | grep "is not the key of"
  cp other/members/infra1/server.key broken
  on infra1 "$PWD/broken/install" 2>&1 | grep "has not signed it"
  cp other/ca.crt broken
  on infra1 "$PWD/broken/install" 2>&1 | grep "ca.crt differs"
  truncate --size 100 broken/server.crt
  on infra1 "$PWD/broken/install" 2>&1 | grep "missing or incomplete"
  cp -r cluster/members/infra1 broken
  on infra1 "$PWD/broken/install" 2>&1 | grep "holds a second copy"
  on infra1 cmp /etc/quorra/peer.key "$PWD/cluster/members/infra1/peer.key"
}
scene__monitoring() { hosts; cluster quorra ETCD_ENABLE_V2=false ETCD_LISTEN_METRICS_URLS=http://0.0.0.0:2381; }
scene__backup() { shared_disk; VOLUMES=yes secure_cluster; }
# A restore on hosts whose members still run, to a time, and with settings that have lost the backup.
scene__backup__back_up_a_stopped_member() {
  local install=$PWD/cluster/members/infra1/install time output stop
  time=$(date -u +%FT%T.%NZ)
  ctl del greeting
  ctl backup now
  on infra1 "$install" --restore --dry-run --at-time "$time" | grep "would restore revision 2"
  output=$(! on infra1 "$install" --restore 2>&1)
  stop=${output##*and add }
  on infra1 "$install" --restore absent.db "$stop" 2>&1 | grep "Moved the old data back"
  retry ctl endpoint health
  sed -i /BACKUP_TO/d cluster/settings.env
  output=$(! on infra1 "$install" 2>&1)
  sh -c "$(cut -d '"' -f 2 <<<"$output")"
  output=$(install_all --restore file:///mnt/backups/production --at-time "$time" "$stop" 2>&1) ||
    { echo "$output"; false; }
  [[ $output == *"Removed ETCD_BACKUP_TO"*"Moved the old data to /var/lib/quorra/data/old."*"other members still run"*"is not backed up"* ]]
  retry ctl endpoint health
  ctl get greeting | grep hello
  each test -d /var/lib/quorra/data/lost+found
  retry doctor_prints "^INFO .*(restored-without-backup)"
}
scene__upgrade() { secure_cluster; }

# A cluster with an encrypted backup, an audit log and a revoked certificate grows to three members, and loses all hosts.
scene__restore() {
  local INIT_FLAGS=(--backup-to file:///mnt/backups/production --backup-key-file key --audit-log /var/lib/audit/log)
  shared_disk
  age-keygen -o key
  VOLUMES=yes MEMBERS="infra1 infra2" secure_cluster ETCD_AUTO_PROMOTE=true
  quorractl cert member infra3=10.0.0.3
  until ctl member add infra3 --learner --peer-urls https://10.0.0.3:2380 >added; do sleep 1; done
  grep ^ETCD_ added >>cluster/members/infra3/quorra.env
  ctl user add app --no-password
  ctl user grant-role app root
  quorractl cert client app
  ctl --cert cluster/clients/app.crt --key cluster/clients/app.key get greeting
  cp -r cluster/members/infra1 stale
  quorractl cert revoke app
  install_all
  on infra1 "$PWD/stale/install" 2>&1 | grep "revokes certificates that this copy does not"
  retry ctl --endpoints "$ENDPOINTS" endpoint health
  retry ctl backup now
  crash "${HOSTS[@]}"
  for host in "${HOSTS[@]}"; do new_volume "$host"; done
  each rm -r /etc/quorra /etc/default/quorra /etc/systemd /var/lib/audit
}
# After the runbook, all three are in force on every member.
scene__restore__bring_back_a_prefix() {
  local host at
  for host in "${HOSTS[@]}"; do
    at=--endpoints=10.0.0.${host#infra}:2379
    ctl "$at" get greeting | grep hello
    ctl "$at" --cert cluster/clients/app.crt --key cluster/clients/app.key get greeting 2>&1 | grep -i "tls\|revoked"
    ctl "$at" put "audited-on-$host" yes
    retry on "$host" grep "audited-on-$host" /var/lib/audit/log
    on "$host" grep -x 'ReadWritePaths="-/mnt/backups"' /etc/systemd/system/quorra.service.d/paths.conf
  done
  ctl --endpoints "$ENDPOINTS" backup now
  quorractl restore /mnt/backups/production --dry-run --backup-key-file key | grep "with 4 v3 keys"
  ! grep -r audited-on /mnt/backups
}
scene__import() { hosts; cluster etcd; }

scene__replace_member() { VOLUMES=yes secure_cluster; await_replication; on infra3 systemctl stop quorra; }

scene__add_member() { MEMBERS=infra1 secure_cluster; }

scene__lost_quorum() { VOLUMES=yes secure_cluster; await_replication; crash infra2 infra3; }

# After the lost-quorum runbook, the two lost hosts return with their data.
scene__two_histories() {
  local host
  scene__lost_quorum
  echo ETCD_FORCE_NEW_CLUSTER=true | on infra1 tee -a /etc/default/quorra
  on infra1 systemctl restart quorra
  on infra1 sed -i /ETCD_FORCE_NEW_CLUSTER/d /etc/default/quorra
  retry ctl put recovered yes
  for host in infra2 infra3; do on "$host" systemctl start --no-block quorra; done
  for host in infra2 infra3; do await_log "$host" "serves no clients, because its history has yielded"; done
  for host in infra2 infra3; do retry doctor_prints "member add $host .*10.0.0.${host#infra}:2380"; done
}
# The second host rejoins in the other way that the page names: with root's password, and without `member add`.
scene__two_histories__verify() {
  printf '%s\n' "ETCD_JOIN_HISTORY=$(grep -oP -m 1 'join-history=\K[^"\\]+' "$STAGE/infra3/quorra.log")" \
    "ETCD_REJOIN_PASSWORD_FILE=$PWD/cluster/root.password" | on infra3 tee -a /etc/default/quorra
  on infra3 systemctl restart quorra
  await_log infra3 "has rejoined"
  await_replication
  for host in infra2 infra3; do ctl --endpoints "10.0.0.${host#infra}:2379" get recovered --consistency s | grep yes; done
  each test -d /var/lib/quorra/data/lost+found
}

scene__overload() { secure_cluster; }
scene__nospace() { secure_cluster ETCD_QUOTA_BACKEND_BYTES=2000000; fill /jobs/done/{1..5}; }
scene__memory_limit() { secure_cluster ETCD_MEMORY_LIMIT=100MB; fill /jobs/done/{1..1000}; }

scene__migration() {
  hosts
  cluster etcd
  # etcd 3.4 has the subcommands of etcdutl in etcdctl.
  command -v etcdutl >/dev/null || ln -s "$(command -v etcdctl)" "$STAGE/bin/etcdutl"
}
scene__migration__take_over_a_data_directory() { wipe_all; single_member etcd; }
