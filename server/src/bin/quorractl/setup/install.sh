#!/bin/sh
# Installs this member's certificates and settings for quorra.service, and starts it.
# If the member is already installed, only its certificates are replaced.
set -eu
cd "$(dirname "$0")"
settings=/etc/default/quorra
# The CAs come first, so that an interrupted run is recognized by them.
files="ca.crt peer-ca.crt server.key server.crt peer.key peer.crt"

fail() { echo "Error: $*" >&2; exit 1; }
value() { [ ! -e "$2" ] || sed -n "s/^ *ETCD_$1=//p" "$2" | tail -n 1 | tr -d "\"'"; }
identity() { value NAME "$1"; value INITIAL_CLUSTER_TOKEN "$1"; value CONFIG_FILE "$1"; }
# A running member never sees half a file.
put() { install -o root -g quorra -m "$1" "$2" "$3.new"; chown "$4" "$3.new"; mv "$3.new" "$3"; }
issued() { date +%s -d "$(openssl x509 -noout -startdate -in "$1" | cut -d = -f 2)"; }
is_valid() { openssl verify -partial_chain -untrusted "$1" -CAfile "$2" "$1" >/dev/null 2>&1; }
# A valid certificate is replaced only by a valid one that is no older.
check_renewal() { # CERTIFICATE CA
  is_valid "/etc/quorra/$1" "$2" || return 0
  is_valid "$1" "$2" || fail "$PWD/$1 has expired, or $2 has not signed it. Renew it, and copy the directory again."
  [ "$(issued "$1")" -ge "$(issued "/etc/quorra/$1")" ] ||
    fail "$PWD/$1 is older than the installed certificate. Copy the directory again."
}

case "$*" in "" | --no-start) ;; *) fail "usage: sudo $0 [--no-start]" ;; esac
[ "$(id -u)" = 0 ] || fail "run this script with sudo."
id quorra >/dev/null 2>&1 || fail "there is no user quorra. Install the package first."
command -v openssl >/dev/null || fail "install openssl first, which checks the certificates."
for nested in */install; do
  [ ! -e "$nested" ] || fail "$PWD holds a second copy, $nested. Delete both, and copy the directory again."
done
for file in $files; do
  grep -qs '^-----END .*-----' "$file" || fail "$PWD/$file is missing or incomplete. Copy the directory again."
done
for name in server peer; do
  [ "$(openssl x509 -noout -pubkey -in $name.crt)" = "$(openssl pkey -pubout -in $name.key)" ] ||
    fail "$PWD/$name.key is not the key of $name.crt. Copy the directory again."
done
[ -n "$(value PEER_TRUSTED_CA_FILE quorra.env)" ] ||
  fail "$PWD/quorra.env is missing or incomplete. Copy the directory again."
# A second run waits here, so that two never mix their files.
exec 9<"${settings%/*}"
flock 9
installed=$(identity $settings)
data=$(value DATA_DIR quorra.env)
previous=$(value DATA_DIR $settings)
if [ -n "$installed" ]; then
  [ "$installed" = "$(identity quorra.env)" ] ||
    fail "$settings belongs to another member or cluster. To replace it, stop that member and move the file away."
  # A renewal never changes a CA, and a running member would trust the replaced one at once.
  for file in ca.crt peer-ca.crt; do
    [ ! -e /etc/quorra/$file ] || cmp -s $file /etc/quorra/$file ||
      fail "/etc/quorra/$file differs from $PWD/$file. Copy the one that is right over the other, and retry."
  done
  check_renewal server.crt ca.crt
  check_renewal peer.crt peer-ca.crt
elif [ "${previous:=$data}" != "$data" ] && [ -e "$previous/member" ]; then
  fail "$settings belongs to the member in $previous. To replace it, stop that member and move the file away."
elif [ $# = 0 ]; then
  [ ! -e "$data/member" ] ||
    fail "$data already holds a member. Stop it and move the directory away, or give --no-start to keep it."
  [ -n "$(value INITIAL_CLUSTER quorra.env)$(value 'DISCOVERY[A-Z_]*' quorra.env)" ] ||
    fail "append the ETCD_ lines of \"quorractl member add\" to quorra.env first."
fi
# A member that has its settings elsewhere would reload these files, and trust this cluster's clients.
if [ -z "$installed" ] && ! cmp -s ca.crt /etc/quorra/ca.crt; then
  for file in $files; do
    [ ! -e "/etc/quorra/$file" ] ||
      fail "/etc/quorra/$file is not of this cluster. Stop what uses it, and move the certificates and keys away."
  done
fi

[ -d /etc/quorra ] || install -d -m 755 /etc/quorra
changed=
for file in $files; do
  target=/etc/quorra/$file
  if ! cmp -s "$file" "$target"; then
    changed="$changed $file"
    [ ! -e "$target" ] || cp -p --backup=numbered "$target" "$target.old"
  fi
  case $file in *.key) put 600 "$file" "$target" quorra ;; *) put 644 "$file" "$target" root ;; esac
done
if [ -n "$installed" ]; then
  if [ -n "$changed" ]; then
    echo "Replaced the certificates:$changed. The previous ones are /etc/quorra/*.old."
  else
    echo "These certificates are already installed."
  fi
  echo "Kept $settings. If the member is stopped, run: systemctl enable --now quorra"
  exit
fi
[ ! -e $settings ] || cp -p $settings $settings.orig
put 640 quorra.env $settings root
exec 9<&-
[ $# != 0 ] || systemctl enable --now --no-block quorra
echo "Installed $(value NAME $settings). Delete $PWD, which holds copies of its keys."
