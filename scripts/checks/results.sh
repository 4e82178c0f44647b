# The record of scripts/check-all: which part had which result on which sources, and whether that still holds.
# Sourced after lib.sh, in the checkout. See docs/internals/testing.md.
# shellcheck shell=bash disable=SC2154

# Each line is "PART RESULT SOURCES SECONDS". The last line that still holds decides.
results=$cache/results.txt
declare -A touched_since=()
# The suites whose verdicts depend on two nodes' kernels.
between_nodes=twins/,label/,ipv6/,handshake/,forgery/,two-operators/

# The commit, or the hash of the working tree if that has uncommitted changes.
sources() {
  local index tree
  index=$(mktemp --dry-run)
  tree=$(GIT_INDEX_FILE=$index sh -c 'git read-tree HEAD && git add --all && git write-tree') || die "git cannot read the working tree"
  rm "$index"
  if git diff --quiet HEAD "$tree"; then git rev-parse --short=12 HEAD; else echo "$tree"; fi
}

# Takes the present sources for those that results must hold for.
read_sources() {
  now=$(sources)
  touched_since=()
}

# shared_manifest SOURCES: Cargo.toml without its comments, and without what only optimized builds of dsictl read.
shared_manifest() { git show "$1:Cargo.toml" 2>/dev/null | sed '/^#/d; /^\[profile\.release\.package]$/,/^\[/{/^dsictl\./d}'; }

# touched SOURCES: what suites.map assigns to the paths that have changed since. Unknown sources touch everything.
touched() {
  local paths
  git cat-file -e "$1" 2>/dev/null || { echo all; return; }
  mapfile -d '' -t paths < <(git diff -z --name-only --no-renames "$1" "$now")
  wait $! || return
  [ "$(shared_manifest "$1")" != "$(shared_manifest "$now")" ] || paths=("${paths[@]/#Cargo.toml/Cargo.toml#dsictl}")
  [ ${#paths[@]} -eq 0 ] || scripts/check-changed --list -- "${paths[@]}" | sed 's/.*: //' | tr ' ' '\n' | sort -u
}

# subjects PART: the names in suites.map whose paths it covers, besides its own.
subjects() {
  case $1 in
    debug/* | arm64/tutorial | arm64/dkms) echo "${1#*/}" "$(subjects "${1#*/}")" ;;
    selinux/*) echo selinux machines "${1#*/}" ;;
    upgrade/* | kernels/upgrade) echo upgrade ;;
    faults/*) echo failover upgrade ;;
    kernels/rust) echo standard "${standard[@]}" ;;
    kernels/rt) echo module files escape ;;
    kernels/mixed) echo module "${between_nodes//[,\/]/ }" ;;
    */32-bit | arm64/suites) echo module "$("$repo_root/scripts/checks/arm64" --list "${1#*/}")" ;;
    kernels/*) echo module ;;
    posix | selftests | soak | unmounts) ;;
    *) if [[ " ${standard[*]} " == *" $1 "* ]]; then echo standard; else echo machines; fi ;;
  esac
}

# holds PART SOURCES: nothing that the part covers has changed since.
holds() {
  local name
  [[ -v touched_since[$2] ]] || touched_since[$2]=$(touched "$2") || die "cannot compare the sources with $2"
  for name in all "$1" "${1%%/*}/*" $(subjects "$1"); do
    [[ $'\n'${touched_since[$2]}$'\n' != *$'\n'"$name"$'\n'* ]] || return 1
  done
}

# look_up PART: sets result, on and seconds.
look_up() {
  # shellcheck disable=SC2034
  while read -r _ result on seconds; do
    ! holds "$1" "$on" || return 0
  done < <(grep -s "^$1 " "$results" | tac)
  # shellcheck disable=SC2034
  result=pending on=- seconds=-
}

# record PART RESULT SOURCES SECONDS
record() {
  read_sources
  if holds "$1" "$3"; then
    echo "$*" >>"$results"
  else
    say "$1 is not recorded, because its sources changed during the run"
  fi
}
