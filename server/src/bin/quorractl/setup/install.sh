#!/bin/sh
# Installs this member's certificates and settings for quorra.service, and starts it.
# If the member is already installed, only its certificates are replaced.
set -eu
cd "$(dirname "$0")"
settings=/etc/default/quorra

fail() { echo "Error: $*" >&2; exit 1; }
value() { [ ! -e "$2" ] || sed -n "s/^ETCD_$1=//p" "$2" | tail -n 1 | tr -d "\"'"; }
identity() { value NAME "$1"; value INITIAL_CLUSTER_TOKEN "$1"; value CONFIG_FILE "$1"; }
# A running member never sees half a file.
put() { install -o root -g quorra -m "$1" "$2" "$3.new"; chown "$4" "$3.new"; mv "$3.new" "$3"; }

case "$*" in "" | --no-start) ;; *) fail "usage: sudo $0 [--no-start]" ;; esac
[ "$(id -u)" = 0 ] || fail "run this script with sudo."
id quorra >/dev/null 2>&1 || fail "there is no user quorra. Install the package first."
installed=$(identity $settings)
data=$(value DATA_DIR quorra.env)
if [ -n "$installed" ]; then
  [ "$installed" = "$(identity quorra.env)" ] ||
    fail "$settings belongs to another member or cluster. To replace it, stop that member and move the file away."
elif [ $# = 0 ]; then
  [ ! -e "$data/member" ] ||
    fail "$data already holds a member. Stop it and move the directory away, or give --no-start to keep it."
  [ -n "$(value INITIAL_CLUSTER quorra.env)$(value 'DISCOVERY[A-Z_]*' quorra.env)" ] ||
    fail "append the ETCD_ lines of \"quorractl member add\" to quorra.env first."
fi

[ -d /etc/quorra ] || install -d -m 755 /etc/quorra
for file in server.key peer.key; do put 600 $file /etc/quorra/$file quorra; done
for file in ca.crt peer-ca.crt server.crt peer.crt; do put 644 $file /etc/quorra/$file root; done
if [ -n "$installed" ]; then
  echo "Replaced the certificates, and kept $settings. If the member is stopped, run: systemctl enable --now quorra"
  exit
fi
[ ! -e $settings ] || cp -p $settings $settings.orig
put 640 quorra.env $settings root
[ $# != 0 ] || systemctl enable --now --no-block quorra
echo "Installed $(value NAME $settings). Delete $PWD, which holds copies of its keys."
