# shellcheck shell=bash
# Runs the jobs of a plan, several at a time. Each job is a process group of its own, and has a directory in
# $ONCED_TEST_DIR with these files:
#
#   output        its standard output and standard error
#   skips         a line for each skip: the skipped part or "all", a tab, and the reason
#   inconclusive  a line for each precondition that a Go test has missed
#   passed        optional; a line for each Go test that has passed
#   summary       optional; printed below the result, whereas the output is printed only after a failure
#   times         a line for each Go test that took a second or more: the seconds, a tab, and the test
#   cpu           the CPU time of the job and its processes, as seconds in user mode and seconds in the kernel

names=() kinds=() pids=() starts=() # indexed by job; pids has the running jobs, and starts has all that have started

# can_start KIND SERIAL reports whether a job of this kind may start now. plan.sh explains the kinds.
can_start() {
	local job
	[[ $1 != setup && ${#pids[@]} -gt 0 ]] || return 0
	[[ $1 == untimed && -z $2 && ${#pids[@]} -eq 1 ]] || return 1
	for job in "${!pids[@]}"; do [[ ${kinds[job]} == untimed ]]; done
}

start_job() {
	local -r job=$1 dir=$ONCED_TEST_DIR/${names[$1]}
	mkdir "$dir"
	: >"$dir/output"
	: >"$dir/skips"
	: >"$dir/times"
	: >"$dir/inconclusive"
	set -m # Without job control, the job would share this process group and ignore SIGINT.
	scripts/lib/job "${names[job]}" "${kinds[job]}" >"$dir/output" 2>&1 </dev/null &
	set +m
	pids[job]=$! starts[job]=$SECONDS
}

# start_jobs SERIAL starts every job that may start now.
start_jobs() {
	local job
	for job in "${!names[@]}"; do
		if [[ -z ${starts[job]:-} ]] && can_start "${kinds[job]}" "$1"; then start_job "$job"; fi
	done
}

# collect_jobs reports the jobs that have ended. It fails if there are none.
collect_jobs() {
	local job status=1
	for job in "${!pids[@]}"; do
		! kill -0 "${pids[job]}" 2>/dev/null || continue
		wait "${pids[job]}"
		report_job "${names[job]}" "${kinds[job]}" $? $((SECONDS - starts[job]))
		unset 'pids[job]'
		status=0
	done
	return $status
}

# show_running passes the running jobs to the progress line, followed by the last line of output of the last one.
show_running() {
	local job line=''
	for job in "${!pids[@]}"; do line+="${names[job]} $((SECONDS - starts[job]))s  "; done
	show_progress "$line" "$ONCED_TEST_DIR/${names[job]}/output"
}

clean_up() {
	local job
	trap '' INT TERM HUP
	for job in "${!pids[@]}"; do kill -- "-${pids[job]}" 2>/dev/null; done
	wait
	rm -rf "$ONCED_TEST_DIR"
}

# run_plan PLAN SERIAL runs the jobs that plan printed, and fails if a check fails.
run_plan() {
	local name kind checks=0
	while read -r name kind; do
		names+=("$name") kinds+=("$kind")
		[[ $kind == setup ]] || ((checks += 1))
	done <<<"$1"

	ONCED_TEST_DIR=$(mktemp -d) || return
	export ONCED_TEST_DIR
	trap clean_up EXIT
	trap 'exit 130' INT TERM HUP

	start_report "$checks"
	while start_jobs "$2"; ((${#pids[@]} > 0)); do
		until collect_jobs; do
			show_running
			sleep 0.5
		done
	done
	finish_report
}
