# shellcheck shell=bash
# Sets up and inspects the guest's member, as the manual does on the host infra1.

ADDRESS=10.0.0.1
export ETCDCTL_DIAL_TIMEOUT=60s ETCDCTL_COMMAND_TIMEOUT=180s

add_address() {
  ip link add node up type dummy
  ip address add $ADDRESS/24 dev node
}

install_package() { # DIRECTORY below /share
  dpkg --install "/share/$1"/quorra_*.deb >/dev/null
}

become_admin() {
  # shellcheck source=/dev/null
  . cluster/admin.env
}

init_cluster() {
  quorractl init infra1=$ADDRESS >/dev/null
  become_admin
}

add_settings() { # NAME=VALUE...
  printf '%s\n' "$@" >>cluster/settings.env
  quorractl settings sync >/dev/null
}

install_member() { # FLAG...
  cp -r cluster/members/infra1 member
  member/install "$@"
  rm -r member
}

enable_auth() {
  quorractl auth enable --create-root --user root --password-file cluster/root.password
}

unit() { # PROPERTY
  systemctl show quorra --value --property "$1"
}

# The unit is active only after the member has notified systemd.
await_member() {
  await prints active unit ActiveState
}

# The unit itself has no time limit for a start.
restart_member() {
  timeout 600 systemctl restart quorra
}

value() { # KEY
  quorractl get "$1" --print-value-only
}
