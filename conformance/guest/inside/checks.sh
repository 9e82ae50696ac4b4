# shellcheck shell=bash
# Assertions. The time limits allow for an emulated CPU on a busy host.

step() {
  echo "-- [$SECONDS s] $*"
}

fail() {
  echo "FAILED: $*" >&2
  exit 1
}

# The command succeeds with exactly this output.
prints() { # TEXT COMMAND...
  local output
  output=$("${@:2}") || fail "${*:2} exited with $?: $output"
  [ "$output" = "$1" ] || fail "${*:2} printed '$output' instead of '$1'"
}

# The command succeeds, and its output contains this text.
mentions() { # TEXT COMMAND...
  local output
  output=$("${@:2}" 2>&1) || fail "${*:2} exited with $?: $output"
  [[ $output = *"$1"* ]] || fail "${*:2} did not mention '$1': $output"
}

# The command fails, and its output contains this text.
refuses() { # TEXT COMMAND...
  local output
  if output=$("${@:2}" 2>&1); then fail "${*:2} succeeded: $output"; fi
  [[ $output = *"$1"* ]] || fail "${*:2} failed without '$1': $output"
}

# Repeats a command or an assertion until it succeeds.
await() { # COMMAND...
  local output patience=${PATIENCE:-300} start=$SECONDS
  until output=$("$@" 2>&1); do
    ((SECONDS - start < patience)) || fail "waited $patience s for $*: $output"
    sleep 3
  done
}
