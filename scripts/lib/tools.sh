# shellcheck shell=bash
# Provides what checks are made of: looking for programs, recording skips, and running tests so that their skips are
# recorded too.

: "${root:?}" "${scratch:?}"

# skip_part PART REASON records that a part of the check does not run.
skip_part() { printf '%s\t%s\n' "$1" "$2" >>"$scratch/skips"; }

# skip_check REASON ends the job as skipped.
skip_check() {
	skip_part all "$1"
	exit 77
}

has() { command -v "$1" >/dev/null; }

# absent PROGRAM PACKAGE prints the reason for a skip.
absent() { printf '%s is missing; install the package %s' "$1" "$2"; }

# need PROGRAM PACKAGE skips the check if the program is missing.
need() { has "$1" || skip_check "$(absent "$@")"; }

need_docker() { docker info >/dev/null 2>&1 || skip_check 'no Docker engine is running'; }

# need_docker_network also skips the check if the addresses of containers cannot be reached from here.
need_docker_network() {
	need_docker
	[[ -z ${ONCED_DOCKER_NETNS:-} ]] || skip_check "needs a Docker engine on this machine's network; start one first"
}

need_root() { ((EUID == 0)) || skip_check "needs root $1"; }

# need_debian PACKAGE... skips the check if one of the Debian packages is missing.
need_debian() {
	local package
	for package; do
		[[ $(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null) == installed ]] ||
			skip_check "$(absent "$package" "$package")"
	done
}

# enter_module DIR changes to the directory of a Go module, and skips the check if its dependencies are not available.
enter_module() {
	cd "$1" || exit
	go mod download || skip_check "the Go modules of $1 cannot be downloaded"
}

# list_files PATTERN... prints the files that match, including new files that Git does not ignore.
list_files() {
	local file files
	files=$(git -c core.quotePath=false ls-files --cached --others --exclude-standard -- "$@") || return
	while IFS= read -r file; do
		[[ ! -f $file ]] || printf '%s\n' "$file"
	done <<<"$files"
}

parts=() # the processes that start_part has started

# start_part COMMAND... runs a part of the check in the background.
start_part() {
	(
		trap - INT QUIT # A background process ignores these signals, and the tests would inherit that.
		"$@"
	) >"$scratch/part${#parts[@]}" 2>&1 &
	parts+=($!)
}

# wait_parts waits for all parts. It prints the output of those that have failed, and then fails too.
wait_parts() {
	local part code=0
	for part in "${!parts[@]}"; do
		wait "${parts[part]}" || { cat "$scratch/part$part"; code=1; }
	done
	return $code
}

# go_test ARGUMENT... runs go test. It leaves out go vet, which would analyze all dependencies again for each set of
# flags; the checks run go vet themselves.
go_test() {
	local command=(go test -json -vet=off) argument
	for argument; do
		if [[ $argument != -race ]]; then
			command+=("$argument")
		elif can_compile_c; then # A test that builds a program reuses the packages that were compiled without cgo.
			command=(env CGO_ENABLED=1 "${command[@]}" -race -exec 'env CGO_ENABLED=0')
		else
			skip_part 'the race detector' 'a C compiler is missing; install the packages gcc and libc6-dev'
		fi
	done
	read_tests "${command[@]}"
}

# read_tests COMMAND... runs a command that calls go test -json. Inconclusive tests are recorded, and are no failure here.
read_tests() {
	local verbose=false known codes
	[[ " $* " != *' -v '* ]] || verbose=true
	known=$(<"$scratch/inconclusive")
	"$@" | go run -C "$root" ./scripts/gotest -v="$verbose" -dir "$scratch"
	codes=${PIPESTATUS[*]}
	[[ $codes == '0 0' ]] || [[ $codes == '1 0' && $(<"$scratch/inconclusive") != "$known" ]]
}

can_compile_c() { $(go env CC) -E - <<<'#include <stdlib.h>' >/dev/null 2>&1; }

# compile [-race] ARGUMENT... compiles the packages with their tests, so that the compiler does not run beside those tests.
compile() {
	if [[ $1 != -race ]]; then
		go list -export -test -deps "$@" >/dev/null
	elif can_compile_c; then
		CGO_ENABLED=1 go list -export -test -deps "$@" >/dev/null
	fi
}

# limited SIGNAL COMMAND... runs the command, and sends it the signal after 25 minutes. The test runners of Node.js and
# Python need this, because they have no time limit of their own.
limited() {
	timeout --version &>/dev/null || { "${@:2}"; return; } # macOS and BusyBox lack GNU timeout.
	timeout --foreground --verbose --signal "$1" --kill-after 10 25m "${@:2}"
}

# node_test ARGUMENT... runs tests with Node.js.
node_test() {
	local report line code
	report=$(mktemp "$scratch/tap.XXXXXX") || return
	limited TERM node --test --test-reporter spec --test-reporter-destination stdout \
		--test-reporter tap --test-reporter-destination "$report" "$@"
	code=$?
	local -r pattern='^ *(not )?ok [0-9]+ - (.*) # (SKIP|TODO) ?(.*)$'
	while IFS= read -r line; do
		[[ ! $line =~ $pattern ]] || skip_part "${BASH_REMATCH[2]}" "${BASH_REMATCH[4]}"
	done <"$report"
	return $code
}

# python_test DIR PATTERN runs the tests that unittest finds in the matching files of the directory. If they
# hang, Python prints the stacks of its threads.
python_test() { limited ABRT python3 -X faulthandler "$root/scripts/lib/run_unittest.py" "$1" "$scratch/skips" "$2"; }
