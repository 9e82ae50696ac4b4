# shellcheck shell=bash
# The life of the Debian package under systemd.

audit_log=/var/log/quorra/audit.log
backup=file:///mnt/backups/production

put_is_audited() { # KEY
  prints OK quorractl put "$1" yes
  await grep "KV/Put.*\"$1\"" $audit_log
}

first_boot() {
  step "installing the package starts no member"
  install_package release
  prints inactive unit ActiveState
  prints disabled unit UnitFileState

  step "init and install start a secure member"
  init_cluster
  install_member
  await_member
  enable_auth
  prints OK quorractl put greeting hello
  prints quorra ps -o user= "$(unit MainPID)"
  mentions "1 of 1" quorractl doctor

  step "the sandbox allows an audit log and a backup"
  install -d -o quorra /mnt/backups
  add_settings ETCD_AUDIT_LOG=$audit_log ETCD_BACKUP_TO=$backup
  install_member
  restart_member
  put_is_audited first
  await mentions "Stored and verified" quorractl backup now

  step "log rotation with SIGHUP keeps the process"
  local pid
  pid=$(unit MainPID)
  mv $audit_log $audit_log.1
  systemctl kill --signal HUP quorra
  # The member may write a few more records to the moved file.
  await eval "quorractl put rotating yes && test -e $audit_log"
  put_is_audited rotated
  prints "$pid" unit MainPID

  step "systemd restarts a killed member"
  systemctl kill --signal KILL quorra
  await prints 1 unit NRestarts
  await_member
  prints yes value rotated
}

second_boot() {
  step "the member returns after a reboot"
  become_admin
  await_member
  prints hello value greeting
  put_is_audited rebooted

  step "the backup replaces a lost data directory"
  await mentions "Stored and verified" quorractl backup now
  systemctl stop quorra
  prints success unit Result
  mentions "none is missing" quorractl backup verify $backup
  rm -r /var/lib/quorra/data
  install_member --restore
  await_member
  prints yes value rebooted

  step "a purge stops the member, and keeps its data and keys"
  dpkg --purge quorra >/dev/null
  refuses "" pidof quorra
  test -d /var/lib/quorra/data/member
  test -s /etc/quorra/server.key
}
