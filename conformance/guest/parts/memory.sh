# shellcheck shell=bash
# docs/runbooks/memory-limit.md, for a member whose only limit is that of its cgroup.

cgroup=/sys/fs/cgroup/system.slice/quorra.service
limit=$((256 << 20))

count() { # PREFIX
  quorractl get "$1" --prefix --count-only -w fields | awk '/"Count"/ { print $3 }'
}

was_never_killed() {
  grep VmHWM "/proc/$(unit MainPID)/status"
  prints 0 unit NRestarts
  grep -qx 'oom_kill 0' $cgroup/memory.events
}

first_boot() {
  local keys
  install_package release
  systemctl set-property quorra MemoryMax=$limit
  restart_member
  prints $limit cat $cgroup/memory.max

  step "the member rejects writes before the kernel kills it"
  keys=$(/share/inside/fill)
  echo "$keys keys fit"
  # The manual's sizing rule gives 720 bytes for each of these keys, so this is half of the cgroup.
  test "$keys" -gt $((limit / 2 / 720))
  was_never_killed

  step "the full member restarts"
  restart_member
  prints "$keys" count /jobs/

  step "deleting and compacting fit into the cgroup, and writes resume"
  mentions /jobs/ quorractl top --by size --once
  prints $((keys * 4 / 5)) quorractl del /jobs/done/ --prefix
  quorractl compaction --physical "$(quorractl get / -w json | jq .header.revision)"
  await quorractl put recovered yes
  was_never_killed

  step "so does the recovery after a crash"
  systemctl kill --signal KILL quorra
  await prints 1 unit NRestarts
  await_member
  prints $((keys / 5)) count /jobs/
  prints yes value recovered
  prints 1 unit NRestarts
}
