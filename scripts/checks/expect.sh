# Assertions for the tests that are shell scripts. Source it after lib.sh, and set `work` to the test's directory.
# The first failure ends the test, because each step builds on the one before.
# shellcheck shell=bash

# expect pass|fail NAME TEXT CMD...: CMD must have that outcome, and print TEXT unless that is empty.
expect() {
  local wanted=$1 name=$2 text=$3 outcome=pass log=${work:?}/last.log
  shift 3
  "$@" >"$log" 2>&1 </dev/null || outcome=fail
  { echo "==== $name"; cat "$log"; } >>"$work/all.log"
  if [ "$outcome" != "$wanted" ] || { [ -n "$text" ] && ! grep -qF -- "$text" "$log"; }; then
    tail -n 40 "$log" >&2
    die "$name: expected '$*' to $wanted${text:+ and print \"$text\"} (whole output: $work/all.log)"
  fi
  say "PASS $name"
}
