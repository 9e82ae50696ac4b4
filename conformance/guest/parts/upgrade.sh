# shellcheck shell=bash
# docs/runbooks/upgrade.md, with the packages of the previous release and of this one.

metrics() {
  curl --silent --show-error --fail "http://$ADDRESS:2381/metrics"
}

format_level() {
  metrics | sed -n 's/^quorra_format_level //p'
}

runs() { # DIRECTORY below /share
  mentions "version=\"$(dpkg-deb --field "/share/$1"/quorra_*.deb Version)\"" metrics
}

first_boot() {
  local pid level

  step "the previous release runs a secure member"
  install_package previous
  init_cluster
  install_member
  await_member
  runs previous
  enable_auth
  prints OK quorractl put before old
  pid=$(unit MainPID)
  level=$(format_level)
  cp /etc/default/quorra settings

  step "the new package keeps the process and its settings"
  install_package release
  prints "$pid" unit MainPID
  prints enabled unit UnitFileState
  prints no unit NeedDaemonReload
  cmp settings /etc/default/quorra

  step "a restart upgrades the member, but not its format"
  restart_member
  runs release
  prints old value before
  prints OK quorractl put after new
  prints "$level" format_level

  step "a rollback loses nothing"
  install_package previous
  restart_member
  runs previous
  prints new value after

  step "finalizing keeps the format level, which both versions share"
  install_package release
  restart_member
  await quorractl upgrade finalize
  prints "$level" format_level

  step "the old cluster directory takes shared settings"
  quorractl settings sync >/dev/null
  add_settings ETCD_AUDIT_LOG=/var/log/quorra/audit.log
  install_member
  restart_member
  prints old value before
  prints new value after
  mentions "Authentication Status: true" quorractl auth status
  await test -s /var/log/quorra/audit.log
}
