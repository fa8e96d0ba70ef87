# shellcheck shell=bash
# Runs the jobs of a plan, several at a time. Each job is a process group of its own, and has a directory in
# $ONCED_TEST_DIR with these files:
#
#   output   its standard output and standard error
#   skips    a line for each skip: the skipped part or "all", a tab, and the reason
#   summary  optional; printed below the result, whereas the output is printed only after a failure
#   times    a line for each Go test that took a second or more: the seconds, a tab, and the test
#   cpu      the CPU time of the job and its processes, as seconds in user mode and seconds in the kernel

names=() kinds=() pids=() starts=() # indexed by job; pids has the running jobs, and starts has all that have started

# count_running KIND prints the number of running jobs of a kind.
count_running() {
	local job count=0
	for job in "${!pids[@]}"; do
		[[ ${kinds[job]} != "$1" ]] || ((count += 1))
	done
	echo "$count"
}

# can_start KIND SERIAL reports whether a job of this kind may start now. plan.sh explains the kinds.
can_start() {
	[[ $1 != setup && ${#pids[@]} -gt 0 ]] || return 0
	[[ -z $2 ]] && (($(count_running setup) + $(count_running long) == 0)) || return 1
	case $1 in
	background) (($(count_running background) == 0)) ;;
	busy) (($(count_running busy) + $(count_running waiting) == 0)) ;;
	waiting) (($(count_running busy) == 0 && $(count_running waiting) < 2)) ;;
	long) return 1 ;;
	esac
}

start_job() {
	local -r job=$1 dir=$ONCED_TEST_DIR/${names[$1]}
	local niceness=0
	# A background check yields to checks that depend on time, but not so much that a busy machine starves it.
	if [[ ${kinds[job]} == background && " ${kinds[*]} " =~ \ (busy|waiting)\  ]]; then niceness=10; fi
	mkdir "$dir"
	: >"$dir/output"
	: >"$dir/skips"
	: >"$dir/times"
	set -m # Without job control, the job would share this process group and ignore SIGINT.
	nice -n "$niceness" scripts/lib/job "${names[job]}" "${kinds[job]}" >"$dir/output" 2>&1 </dev/null &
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
