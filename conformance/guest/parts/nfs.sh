# shellcheck shell=bash
# A data directory and a backup on NFS 4.2. The guest is its own NFS server.

data=/var/lib/quorra/data
backup=file:///mnt/backups/production

set_up_nfs() {
  local options=vers=4.2,nofail,x-systemd.requires=nfs-server.service
  install -d -o quorra -g quorra -m 700 /export/data
  install -d -o quorra -g quorra /export/backups
  cat >/etc/exports <<END
/export/data 127.0.0.1(rw,sync,no_subtree_check,no_root_squash)
/export/backups 127.0.0.1(rw,sync,no_subtree_check,root_squash)
END
  cat >>/etc/fstab <<END
127.0.0.1:/export/data $data nfs $options
127.0.0.1:/export/backups /mnt/backups nfs $options
END
  printf '%s\n' '[nfsd]' grace-time=10 >>/etc/nfs.conf
  # The test decides when the server comes up.
  install -D -m 644 /dev/stdin /etc/systemd/system/nfs-server.service.d/late.conf <<END
[Service]
ExecStartPre=/bin/sh -c 'until [ -e /run/start-nfs ]; do sleep 1; done'
END
  systemctl daemon-reload
}

start_nfs() {
  touch /run/start-nfs
  systemctl start $data /mnt/backups
}

first_boot() {
  step "a member stores its data and its backup on NFS"
  install_package release
  set_up_nfs
  start_nfs
  init_cluster
  add_settings ETCD_BACKUP_TO=$backup
  install_member
  await_member
  prints OK quorractl put greeting hello
  await mentions "Stored and verified" quorractl backup now
  test -d /export/data/member
  test -d /export/backups/production

  step "a process on another mount is locked out"
  # Like another host, such a mount shares only the locks that reach the server. That of a directory does not.
  mount --mkdir -t nfs -o vers=4.2,nosharecache 127.0.0.1:/export/data /mnt/other
  flock --nonblock /mnt/other true
  refuses "another process" timeout 120 quorra --name infra1 --data-dir /mnt/other \
    --{listen,advertise}-client-urls=http://127.0.0.1:3379 --listen-peer-urls=http://127.0.0.1:3380
  umount /mnt/other

  step "the lock of a killed member is released"
  systemctl kill --signal KILL quorra
  await prints 1 unit NRestarts
  await_member
  prints hello value greeting
}

second_boot() {
  step "after a reboot, the member waits for its volume"
  become_admin
  # Now the unit has nothing else to wait for.
  systemctl start network-online.target
  await prints start-pre systemctl show nfs-server --value --property SubState
  prints inactive unit ActiveState
  test ! -e $data/member
  start_nfs
  await_member
  prints hello value greeting

  step "the backup continues, and restores into the emptied volume"
  prints OK quorractl put rebooted yes
  await mentions "Stored and verified" quorractl backup now
  systemctl stop quorra
  mentions "none is missing" runuser -u quorra -- env -i -C / quorractl backup verify $backup
  find $data -mindepth 1 -delete
  install_member --restore
  await_member
  prints hello value greeting
  prints yes value rebooted
}
