#!/bin/sh
# Installs this member's certificates and settings for quorra.service, and starts it.
# If the member is already installed, its certificates and the shared settings are replaced.
# With --restore, its data is restored first: from SOURCE, or else from the backup in its settings.
# With --stop, a running member is stopped for that, and started again if the restore fails.
set -eu
usage="usage: sudo $0 [--no-start] [--restore [--stop] [SOURCE] [FLAGS OF quorractl restore]]"
caller=$PWD
cd "$(dirname "$0")"
drop_in=/etc/systemd/system/quorra.service.d/paths.conf
block='/^# BEGIN settings.env/,/^# END settings.env/'
settings=/etc/default/quorra
# The CAs come first, so that an interrupted run is recognized by them.
files="ca.crt peer-ca.crt server.key server.crt peer.key peer.crt"

fail() { echo "Error: $*" >&2; exit 1; }
# Sets $found to the last value of a variable in a file, without its quotes.
lookup() { # VARIABLE FILE
  found=
  [ ! -e "$2" ] || while read -r line || [ -n "$line" ]; do
    case $line in "$1"=*) found=${line#*=} ;; esac
  done <"$2"
  case $found in \"*\" | \'*\') found=${found#?} && found=${found%?} ;; esac
}
value() { lookup "ETCD_$1" "$2"; printf '%s' "$found"; }
identity() { for name in NAME INITIAL_CLUSTER_TOKEN CONFIG_FILE; do value $name "$1"; echo; done; }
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
serials() {
  { openssl crl -noout -text -in "$1" || openssl crl -noout -text -inform DER -in "$1"; } 2>/dev/null |
    sed -n 's/^ *Serial Number: //p'
}
# A stale copy must not make a revoked certificate valid again.
check_crl() { # SETTING
  old=$(value "$1" $settings) new=$(value "$1" "$work/preview")
  [ -z "$new" ] || [ "$new" = "$old" ] || openssl crl -noout -in "$new" 2>/dev/null ||
    openssl crl -noout -inform DER -in "$new" || fail "the CRL of ETCD_$1 is damaged. Copy the directory again."
  serials "$new" >"$work/serials"
  ! serials "$old" | grep -qvxFf "$work/serials" ||
    fail "$old revokes certificates that this copy does not. Copy the directory again, or name that CRL in settings.env. To drop its revocations, move it away."
}
names() { sed -n 's/^ *\([A-Za-z0-9_]*\)=.*/\1/p' "$@" | sort -u; }
without() { grep -vE "^ *($1)=" || true; }

# The shared settings, and then the other lines that this host has.
merged_settings() {
  if [ -z "$installed" ]; then cat quorra.env; return; fi
  sed -n "${block}p" quorra.env | names >"$work/names"
  # A line that was added to the member's own quorra.env takes precedence.
  sed -n "${block}p" quorra.env | sed -n '1,2p'
  while read -r name; do grep "^ *$name=" quorra.env | tail -n 1; done <"$work/names"
  sed -n "${block}p" quorra.env | tail -n 1
  sed "${block}d" $settings | without "$(paste -sd '|' "$work/names")"
}

# Values are left out, because they can be secrets.
report_settings() {
  for name in $(names $settings "$work/settings" quorra.env); do
    lookup "$name" $settings && old=$found
    lookup "$name" "$work/settings" && new=$found
    lookup "$name" quorra.env
    if [ "$old" != "$new" ]; then
      needs_restart=yes
      case ${old:+old}${new:+new} in new) echo "Added $name." ;; old) echo "Removed $name." ;; *) echo "Replaced $name." ;; esac
    elif [ "$new" != "$found" ] && [ "${name#ETCD_INITIAL_CLUSTER}" = "$name" ]; then
      echo "Warning: $name differs between $settings, which is kept, and quorra.env, which a new host would get. Shared settings belong in settings.env." >&2
    fi
  done
}

# The unit can write only below /var/lib/quorra. The leader creates the backup's directory itself.
allow_paths() {
  echo "[Service]" >"$work/unit"
  for name in AUDIT_LOG BACKUP_TO; do
    path=$(value $name "$work/settings")
    path=${path#file://}
    case $path in /dev/* | [!/]* | "") continue ;; /*/?*) parent=$(dirname "$path") ;; *) parent=$path ;; esac
    if [ $name = AUDIT_LOG ]; then
      [ -d "$(dirname "$path")" ] || install -d -o quorra -g quorra -m 700 "$parent"
      [ -e "$path" ] || install -o quorra -g quorra -m 600 /dev/null "$path"
    elif [ ! -d "$parent" ]; then
      echo "Warning: $parent does not exist. Mount it, writable by the user quorra, and restart the member." >&2
    fi
    printf 'ReadWritePaths="-%s"\n' "$parent" | sed 's/%/%%/g' >>"$work/unit"
  done
  if { [ -e $drop_in ] || grep -q = "$work/unit"; } && ! cmp -s "$work/unit" $drop_in; then
    install -D -m 644 "$work/unit" $drop_in
    echo "Wrote $drop_in."
    systemctl daemon-reload || [ -z "$starts" ]
  fi
}

run_restore() ( # SETTINGS [SOURCE] FLAG...
  set -a
  # shellcheck source=/dev/null
  . "$1"
  shift
  cd "$caller"
  case ${1:--} in -*) set -- "$ETCD_BACKUP_TO" "$@" ;; esac
  # Root cannot read an NFS export with root_squash.
  if [ ! -r "${1#file://}" ] && runuser -u quorra -- test -r "${1#file://}" 2>/dev/null; then
    exec runuser -u quorra -- quorractl restore "$@"
  fi
  exec quorractl restore "$@"
)

# A mount point or a link has to stay, so its contents move into a directory inside it.
move_aside() { # PATH
  if [ -d "$1" ] && [ -n "$(find "$1/" -mindepth 1 -maxdepth 1 ! -name lost+found)" ]; then
    aside=$1.$suffix
    if [ -L "$1" ] || ! mv -T "$1" "$aside" 2>/dev/null; then
      aside=$1/old.$suffix
      mkdir -m 700 "$aside" || return
      find "$1/" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name 'old.*' -exec mv -t "$aside" {} + || return
    fi
    echo "Moved the old data to $aside."
  fi
  install -d -o quorra -g quorra -m 700 "$1"
}

# Whatever has the name of something that was moved aside comes from the failed restore.
move_back() { # PATH
  aside=$1.$suffix
  if [ -e "$aside" ]; then
    rm -rf "$1" && mv -T "$aside" "$1" || return
  else
    aside=$1/old.$suffix
    [ -e "$aside" ] || return 0
    for entry in "$aside"/* "$aside"/.[!.]*; do
      [ ! -e "$entry" ] || { rm -rf "${1:?}/${entry##*/}" && mv "$entry" "$1/"; } || return
    done
    rmdir "$aside" || return
  fi
  moved=" Moved the old data back."
}

# Old data is moved aside, and back if the restore fails or is interrupted.
restore() {
  [ -z "$is_running" ] || systemctl stop quorra
  trap : HUP INT PIPE TERM
  data=$(value DATA_DIR $settings) wal=$(value WAL_DIR $settings) suffix=$(date +%FT%T).$$
  case $wal in "$data"/*) wal= ;; esac
  move_aside "${data%/}" && { [ -z "$wal" ] || move_aside "${wal%/}"; } && run_restore $settings "$@" && return
  # The terminal may be gone, so nothing is printed until all is back.
  outcome="The member was not started." moved=
  for path in ${wal:+"${wal%/}"} "${data%/}"; do
    move_back "$path" || fail "nothing was restored. Move the contents of $aside back to $path."
  done
  if [ -n "$is_running" ] && systemctl start --no-block quorra 9<&-; then outcome="The member was started again."; fi
  fail "nothing was restored.$moved $outcome"
}

starts=yes restores='' stops='' is_running='' is_dry='' needs_restart=''
for argument; do
  shift
  case $restores:$argument in
    *:--no-start) starts= ;;
    *:--stop) stops=yes ;;
    :--restore) restores=yes ;;
    :* | *:-h | *:--help | *-dry-run=* | *-if-new*) fail "$usage" ;;
    *:--dry-run | *:-dry-run) is_dry=yes ;;
    *) set -- "$@" "$argument" ;;
  esac
done
[ -z "$stops" ] || [ -n "$restores" ] || fail "$usage"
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
shared=$(sed -n "${block}p" quorra.env | grep -o '/etc/quorra/shared/[a-z-]*' | cut -d / -f 4-)
for file in $shared member-list; do
  [ -s "$file" ] || fail "$PWD/$file is missing or empty. Copy the directory again."
done
if [ -e ../../settings.env ] && [ -e ../../cluster-token ]; then
  grep -q "$(sha256sum <../../settings.env | cut -d ' ' -f 1)" quorra.env ||
    fail "settings.env has changed. Run \"quorractl settings sync\" first."
fi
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
elif [ -n "$starts" ] && [ -z "$restores" ]; then
  [ ! -e "$data/member" ] ||
    fail "$data already holds a member. Stop it and move the directory away, or give --no-start to keep it."
  grep -qE '^ *ETCD_(INITIAL_CLUSTER|DISCOVERY[A-Z_]*)=.' quorra.env ||
    fail "append the ETCD_ lines of \"quorractl member add\" to quorra.env first."
fi
# A member that has its settings elsewhere would reload these files, and trust this cluster's clients.
if [ -z "$installed" ] && ! cmp -s ca.crt /etc/quorra/ca.crt; then
  for file in $files; do
    [ ! -e "/etc/quorra/$file" ] ||
      fail "/etc/quorra/$file is not of this cluster. Stop what uses it, and move the certificates and keys away."
  done
fi

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
if [ -n "$restores" ]; then
  # All hosts need the same list, and none may bootstrap an empty cluster if its restore fails.
  merged_settings | without 'ETCD_(INITIAL_CLUSTER(_STATE)?|DISCOVERY[A-Z_]*|FORCE_NEW_CLUSTER(_ON)?|[A-Z]*_HISTORY)'
  printf 'ETCD_INITIAL_CLUSTER=%s\nETCD_INITIAL_CLUSTER_STATE=existing\n' "$(cat member-list)"
else
  merged_settings
fi >"$work/settings"
# The same settings with the files of this directory, for use before anything is installed.
ln -s "$PWD/shared" "$work/shared"
sed "s|/etc/quorra/shared/|$work/shared/|g" "$work/settings" >"$work/preview"
if [ -n "$installed" ]; then
  check_crl CLIENT_CRL_FILE
  check_crl PEER_CRL_FILE
fi
if [ -n "$restores" ]; then
  case ${1:--} in
    -*) [ -n "$(value BACKUP_TO "$work/settings")" ] || fail "the settings name no backup. Give a backup or a snapshot file after --restore." ;;
  esac
  if [ -n "$is_dry" ]; then
    # Neither the old data nor members that still run may affect it.
    printf '%s\n' "ETCD_DATA_DIR=$data.dry-run" ETCD_WAL_DIR= \
      "ETCD_INITIAL_CLUSTER=$(value NAME quorra.env)=$(value INITIAL_ADVERTISE_PEER_URLS quorra.env)" >>"$work/preview"
    run_restore "$work/preview" "$@" --dry-run >"$work/report"
    # The real restore has another directory, member list and ID.
    sed -e '/^This is member /d; s/\.dry-run, with /, with /' \
      -e 's/^The cluster has the ID .* starts \(at revision [0-9]*\).*/The cluster would start \1./' "$work/report"
    exit
  fi
  case $(systemctl is-active quorra) in active | activating | deactivating) is_running=yes ;; esac
  [ -z "$is_running" ] || [ -n "$stops" ] ||
    fail "the member is running. To replace the cluster's data, run this command on one host after the other, and add --stop"
fi

for path in /etc/quorra /etc/quorra/shared; do
  [ -d $path ] || install -d -m 755 $path
done
changed=
for file in $files $shared; do
  target=/etc/quorra/$file
  if [ -e "$target" ] && ! cmp -s "$file" "$target"; then
    cp -p --backup=numbered "$target" "$target.old"
    case $file in shared/*) echo "Replaced $target. The previous one is $target.old." ;; *) changed="$changed $file" ;; esac
    case $file in *-crl-file | shared/jwt-*) ;; shared/*) needs_restart=yes ;; esac
  fi
  case $file in *.crt) put 644 "$file" "$target" root ;; *) put 600 "$file" "$target" quorra ;; esac
done
if [ -n "$changed" ]; then
  echo "Replaced the certificates:$changed. The previous ones are /etc/quorra/*.old."
elif [ -n "$installed" ]; then
  echo "These certificates are already installed."
fi
allow_paths
if [ -n "$installed" ]; then
  report_settings
  if ! cmp -s "$work/settings" $settings; then
    cp -p --backup=numbered $settings $settings.old
    echo "The previous settings are in $settings.old."
  fi
elif [ -e $settings ]; then
  cp -p $settings $settings.orig
  echo "Replaced $settings. The previous one is $settings.orig."
fi
put 640 "$work/settings" $settings root
if [ -n "$restores" ]; then
  restore "$@"
  [ -n "$(value BACKUP_TO $settings)" ] || echo "Warning: the settings have no ETCD_BACKUP_TO, so the restored cluster is not backed up." >&2
elif [ -n "$installed" ]; then
  if [ -n "$needs_restart" ]; then
    echo "To apply the settings, run on one host at a time: sudo systemctl restart quorra"
  else
    echo "The settings are unchanged. If the member is stopped, run: systemctl enable --now quorra"
  fi
  exit
fi
exec 9<&-
[ -z "$starts" ] || systemctl enable --now --no-block quorra
# In the cluster's own directory, these are the originals.
if [ -e ../../cluster-token ]; then advice=; else advice=" Delete $PWD, which holds copies of its keys."; fi
echo "Installed $(value NAME $settings).$advice"
