# shellcheck shell=bash
# Runs the Go tests that a row of plan.sh selects by their directories and build tags.

# The linters set all tags. Gin compiles much faster without its support for MessagePack.
readonly all_tags=slow,exhaustive,e2e,long,nomsgpack

# tagged_tests TAG DIRECTORY... prints a pattern for the tests in the files that have the tag. Without it, go test would
# repeat the tests of the files that have fewer tags.
tagged_tests() {
	local dir names
	names=$(for dir in "${@:2}"; do
		grep -lE "^//go:build (.* )?$1( |\$)" "$dir"/*_test.go | xargs sed -nE 's/^func ((Test|Fuzz|Example)[A-Za-z0-9_]*)\(.*/\1/p'
	done </dev/null | sort -u | paste -sd '|' -)
	echo "^($names)\$"
}

# test_directories TAGS DIRECTORIES FLAG... runs go test once. Directories are separated by spaces.
# shellcheck disable=SC2086
test_directories() {
	local selection=()
	[[ $1 == - ]] || selection=(-tags "$1" -run "$(tagged_tests "${1##*,}" $2)")
	[[ $1 != e2e* ]] || compile -tags "$1" $2 || return
	go_test ${selection[@]+"${selection[@]}"} "${@:3}" $2
}

# test_module TAGS DIRECTORY FLAG... vets and tests a separate Go module, which the check vet does not download.
test_module() (
	enter_module "$2"
	go vet -tags "$all_tags" ./... && test_directories "$1" . "${@:3}"
)

# run_tests SET TAGS ARGUMENT... runs the tests of the directories among the arguments. The others are flags for go test.
run_tests() {
	local argument module directories='' modules='' flags=(-timeout=30m) code=0
	[[ $1 != long ]] || flags=(-timeout=2h -v)
	for argument in "${@:3}"; do
		if [[ $argument != ./* ]]; then
			flags+=("$argument")
		elif [[ -f $argument/go.mod ]]; then
			modules+=" $argument"
		else
			directories+=" $argument"
		fi
	done
	[[ -z $directories ]] || test_directories "$2" "$directories" "${flags[@]}" || code=1
	for module in $modules; do
		test_module "$2" "$module" -count=1 "${flags[@]}"
		case $? in 0 | 77) ;; *) code=1 ;; esac # A skip is already recorded.
	done
	return $code
}

# run_suite runs the tests in the row of the current check. It shows what they log after the word "counted".
# shellcheck disable=SC2086,SC2154 # The arguments are separated by spaces, and the job sets scratch.
run_suite() {
	local set tags arguments code
	read -r _ set _ _ tags arguments <<<"${row:?}"
	run_tests "$set" "$tags" $arguments
	code=$?
	sed -n 's/.* counted /    /p' "$scratch/output" >"$scratch/summary"
	((code != 0)) || [[ -e $scratch/passed ]] || code=77 # Everything was skipped.
	return $code
}

# run_check NAME runs the function of the check if it has one, and otherwise its tests.
run_check() {
	row=$(row_of "$1") || return
	if declare -F "check_$1" >/dev/null; then "check_$1"; else run_suite; fi
}
