# shellcheck shell=bash
# Decides the result of each check from its exit code and its skips, prints the progress and the summary, and keeps the
# timings.

readonly skipped_code=77      # exit code of a job that cannot run on this machine
readonly inconclusive_code=75 # exit code of a run that may be repeated

total=0 finished=0 passed=0 failed=0 skipped=0 inconclusive=0 failed_names='' skip_list='' inconclusive_list='' timings=''

# start_report COUNT starts the report for this number of checks.
start_report() {
	total=$1 timings=.timings/$(date -u +%Y%m%dT%H%M%SZ)-$$.tsv
	mkdir -p .timings && printf 'check\ttest\tseconds\tcpu_seconds\tresult\n' >"$timings"
}

# keep_timings NAME RESULT SECONDS adds a row for the job to the timings, and one for each of its slow Go tests.
keep_timings() {
	local user=0 system=0 seconds test
	[[ ! -s $ONCED_TEST_DIR/$1/cpu ]] || read -r user system <"$ONCED_TEST_DIR/$1/cpu"
	printf '%s\t\t%d\t%d\t%s\n' "$1" "$3" $((user + system)) "$2"
	while IFS=$'\t' read -r seconds test; do
		printf '%s\t%s\t%d\t\t\n' "$1" "$test" "$seconds"
	done <"$ONCED_TEST_DIR/$1/times"
} >>"$timings"

clear_progress() { [[ ! -t 1 ]] || printf '\r\033[K'; }

# show_progress TEXT FILE redraws the last line of a terminal with the text and the last line of the file.
show_progress() {
	[[ -t 1 ]] || return 0
	printf '\r\033[K        %.70s' "$1$(tail -n 1 "$2" | LC_ALL=C tr -cd '[:print:]')"
}

# read_skips NAME prints the skips of a check, without the tests that belong to another check.
read_skips() {
	local part reason
	while IFS=$'\t' read -r part reason; do
		[[ $reason != 'not in this run:'* ]] || continue
		[[ $part == all ]] || printf '%s: ' "$part"
		printf '%s\n' "${reason:-no reason given}"
	done <"$ONCED_TEST_DIR/$1/skips"
}

# report_setup NAME CODE SECONDS prints the result of a setup job. The checks that need the job fail or skip by
# themselves.
report_setup() {
	local result=ok
	(($2 == 0)) || result=FAILED
	(($2 != skipped_code)) || result=skipped
	printf '[setup] %-12s %-8s %4ds\n' "$1" "$result" "$3"
	keep_timings "$1" "$result" "$3"
	[[ $result != FAILED ]] || cat "$ONCED_TEST_DIR/$1/output"
}

# report_check NAME CODE SECONDS prints and counts the result of a check.
report_check() {
	local -r name=$1 code=$2 output=$ONCED_TEST_DIR/$1/output
	local result=ok note='' line skips=0
	while IFS= read -r line; do
		skip_list+="  $name: $line"$'\n'
		((skips += 1))
	done < <(read_skips "$name")
	((skips == 0)) || note="  $skips skipped"

	if ((code != 0 && (code != skipped_code || skips == 0))); then
		result=FAILED
	elif [[ ${ONCED_CI:-} == 1 ]] && ((skips > 0)); then
		result=FAILED note='  a skip is a failure in CI'
		read_skips "$name" >"$output"
	elif [[ -s $ONCED_TEST_DIR/$name/inconclusive ]]; then
		result=inconclusive
	elif ((code == skipped_code)); then
		result=skipped note="  $(read_skips "$name" | tail -n 1)"
	fi

	((finished += 1, skipped += skips))
	printf '[%2d/%-2d] %-12s %-8s %4ds%s\n' "$finished" "$total" "$name" "$result" "$3" "$note"
	keep_timings "$name" "$result" "$3"
	case $result in
	ok) ((passed += 1)) ;;
	inconclusive)
		((inconclusive += 1))
		inconclusive_list+=$(sed "s/^/  $name: /" "$ONCED_TEST_DIR/$name/inconclusive")$'\n'
		;;
	FAILED)
		((failed += 1))
		failed_names+=" $name"
		cat "$output"
		;;
	esac
	[[ ! -f $ONCED_TEST_DIR/$name/summary ]] || cat "$ONCED_TEST_DIR/$name/summary"
}

# report_job NAME KIND CODE SECONDS reports a job that has ended.
report_job() {
	clear_progress
	if [[ $2 == setup ]]; then report_setup "$1" "$3" "$4"; else report_check "$1" "$3" "$4"; fi
}

# report_slowest prints the ten Go tests that took longest.
report_slowest() {
	local seconds test lines=0
	while ((lines < 10)) && IFS=$'\t' read -r seconds test && [[ -n $test ]]; do
		((lines++ > 0)) || printf '\nSlowest Go tests:\n'
		printf '  %4ds  %s\n' "$seconds" "$test"
	done <<<"$(sort -rn "$ONCED_TEST_DIR"/*/times)"
}

# report_left_out CI ALL LONG names the checks that a run without arguments does not include.
report_left_out() {
	printf '\nLeft out: the race detector, tests with build tags, and all that needs more than Go.\n'
	printf '%s\n' "scripts/test --ci adds: ${1% }" "scripts/test --all also adds: ${2% }" \
		"scripts/test --long also adds: ${3% }" | fold -s -w 100
}

# finish_report prints the summary, and fails if a check has failed or is inconclusive.
finish_report() {
	report_slowest
	printf '\nAll timings are in %s\n' "$timings"
	[[ -z $skip_list ]] || printf '\nSkipped:\n%s' "$skip_list"
	[[ -z $inconclusive_list ]] || printf '\nInconclusive, so repeat them:\n%s' "$inconclusive_list"
	printf '\n%d checks in %dm%02ds%s\n' "$total" $((SECONDS / 60)) $((SECONDS % 60)) "${failed_names:+, FAILED:$failed_names}"
	printf '%d passed, %d failed, %d skipped%s\n' "$passed" "$failed" "$skipped" "${inconclusive_list:+, $inconclusive inconclusive}"
	((failed == 0)) || return 1
	((inconclusive == 0)) || return $inconclusive_code
}
