# shellcheck shell=bash
# Defines the checks that do more than run the tests in their row of plan.sh. Each runs in a process of its own.

: "${scratch:?}" "${all_tags:?}" "${clusters:?}"

readonly staticcheck=honnef.co/go/tools/cmd/staticcheck@v0.8.2
readonly govulncheck=golang.org/x/vuln/cmd/govulncheck@v1.11.0

# The packages that CI tests with the race detector.
readonly core=(./store ./cluster/... ./fsm/... . ./internal/protect ./gateway ./client ./httpapi ./redisapi)

check_format() {
	local file list files=() unformatted
	list=$(list_files '*.go') || return
	while IFS= read -r file; do files+=("$file"); done <<<"$list"
	unformatted=$("$(go env GOROOT)/bin/gofmt" -l "${files[@]}") || return
	[[ -z $unformatted ]] || { printf 'Run gofmt -w on these files:\n%s\n' "$unformatted"; return 1; }
}

check_vet() {
	if git grep --untracked -nF 'synctest.Test(' -- '*_test.go'; then
		echo 'Call testenv.InVirtualTime instead, because synctest.Test can crash the race detector.'
		return 1
	fi
	go vet -tags "$all_tags" ./...
}

check_staticcheck() {
	local module
	GOBIN=$scratch go install "$staticcheck" || skip_check "$staticcheck cannot be downloaded or built"
	STATICCHECK_CACHE=$(go env GOCACHE)/staticcheck
	export STATICCHECK_CACHE
	for module in . e2e/shops e2e/routers; do
		(enter_module "$module" && "$scratch/staticcheck" -tags "$all_tags" ./...) || return
	done
}

# Fails if the binary or the Go client can call a function with a known vulnerability, or if the database is unreachable.
# The output must stay text, because govulncheck exits with 0 after a finding in its other formats.
check_vulnerabilities() {
	local os
	source scripts/lib/toolchain.sh
	GOBIN=$scratch go install "$govulncheck" || return
	for os in linux darwin; do
		GOOS=$os "$scratch/govulncheck" ${ONCED_VULNDB:+-db "$ONCED_VULNDB"} -show version ./cmd/onced . ./client/... || return
	done
	sed -n 's/^DB/    &/p' "$scratch/output" | sort -u >"$scratch/summary"
}

# The setup jobs do the work.
check_setup() {
	want_npm_packages
	want_pip_packages
	return 0
}

check_demo() { go run ./cmd/onced demo --keys 1000 --repeats 500 --concurrency 32 --kill; }

other_packages() { go list -tags slow ./... | grep -vxFf <(go list "${core[@]}"); }

# Runs the tests of go test ./... together with the slow ones, so CI does not need the check quick.
# shellcheck disable=SC2086 # Import paths have no spaces.
check_unit() {
	local others code=0
	others=$(other_packages) && compile -race -tags slow "${core[@]}" && compile -tags slow $others || return
	go_test -race -tags slow -timeout 15m "${core[@]}" || code=1
	go_test -tags slow -timeout 15m $others || code=1
	return $code
}

# The race detector would only slow down the packages that are left out.
# shellcheck disable=SC2086
check_race() {
	local others
	others=$(other_packages | grep -vE '/(internal/coding|lab/explore)$') && compile -race -tags slow $others || return
	go_test -race -tags slow -timeout 15m $others
}

# Two suites run at a time. A run without tests first compiles the binary with faults, which would slow down the other suite.
check_e2e() { { [[ ${row:?} != *./e2e/storage* ]] || go test -vet=off -tags e2e -run '^$' ./e2e/storage; } && run_suite; }

# Nodes, gateways, and commands report to files, because a test may neither read their output nor see them exit.
# shellcheck disable=SC2086
check_racenodes() {
	local code=0
	can_compile_c || skip_check "$(absent gcc gcc)"
	ONCED_E2E_BINARY='' ONCED_E2E_RACE=1 GORACE="$GORACE log_path='$scratch/race'" run_tests long e2e -p=1 $clusters || code=1
	! cat "$scratch"/race.* 2>/dev/null || code=1
	return $code
}

# The middleware depends on the internals of frameworks, which any release can change.
# The tests of the client add Nest on Fastify, and patterns.
check_newest() {
	need node nodejs
	need npm npm
	need python3 python3
	install_newest "$scratch" && unlocked_versions "$scratch" | sed 's/^/    /' >"$scratch/summary" || return
	export ONCED_NODE_MODULES=$scratch/node/node_modules PATH=$scratch/python/bin:$PATH
	local code=0
	go_test -tags e2e -timeout 30m -run '^TestScenarios$' ./e2e/frameworks || code=1
	node_test clients/node/test/{errors,patterns}.test.cjs || code=1
	return $code
}

# The clients for Node.js and Python run the test vectors and talk to a real node. All runs happen at the same time,
# because they wait most of the time.
check_clients() {
	local initials
	is_ready npm || is_ready pip || skip_check "$(why_not_ready npm); $(why_not_ready pip)"
	if want_setup npm 'the Node.js client'; then start_part node_test --test-concurrency 2 clients/node/test/*.test.*js; fi
	if want_setup pip 'the Python client'; then
		for initials in a-l m-n o-r '!a-r'; do start_part python_test clients/python/tests "test_[$initials]*.py"; done
	fi
	wait_parts
}

need_java() {
	need javac openjdk
	need mvn maven
}

maven() { MAVEN_OPTS="${MAVEN_OPTS-} -XX:TieredStopAtLevel=1" mvn --batch-mode --no-transfer-progress --file clients/java "$@"; }

# The build treats the compiler's warnings as errors, and runs the tests and Checkstyle.
check_java() {
	need_java
	maven clean verify
}

check_conform() {
	need_java
	maven -DskipTests package && run_suite
}

check_checkout() { (enter_module examples/checkout/go && go vet .) && run_suite; }

# The site is built for a path, as on GitHub Pages, where more links can break than at the root of a host.
check_site() {
	is_ready npm-site || skip_check "$(why_not_ready npm-site)"
	scripts/site --base /manual/ --out "$scratch/manual" && ONCED_SITE=$scratch/manual run_suite
}

check_bench() {
	local -r selected=(. ./frontend/... ./report ./system ./disks ./clients ./internal/...)
	cd lab/bench || return
	go list -deps "${selected[@]}" >/dev/null || skip_check 'the Go modules of lab/bench cannot be downloaded'
	go vet "${selected[@]}" && go_test "${selected[@]}" || return
	./run --systems onced,raft,memory --workloads pairs,charge,crash,client,stages,growth --runs 1 --keys 100 --duration 300ms \
		--callers 64 --charge-callers 64 --fill 1000 --growth-keys 3000 --out "$scratch/bench" || return
	./run month --keys 10000 --duration 300ms --only start,replays,backup,purge,copy --out "$scratch/bench" || return
	want_setup npm 'the applications' && want_setup pip 'the applications' || return 0
	has redis-server || { skip_part 'the applications' "$(absent redis-server redis-server)"; return; }
	./run apps --nodes 1 --runs 1 --callers 4 --duration 100ms --warm-up 32 --out "$scratch/bench" &&
		./run apps --nodes 1 --only express --memory 100 || return
	need_java
	./run features --nodes 1 --runs 1 --duration 100ms --out "$scratch/bench"
}

check_release() {
	(cd scripts/releaser && go vet . && go_test .) || return
	need_docker
	need_java
	need_debian jq python3-wheel rpm skopeo
	run_suite
}

check_install() {
	need_docker_network
	need_root 'to create a Debian system in a temporary directory'
	need npm npm
	need python3 python3
	need_debian debootstrap
	run_suite
}

check_kubernetes() {
	[[ -n ${ONCED_KUBECONFIG:-} ]] || skip_check 'ONCED_KUBECONFIG does not name a disposable cluster; see deploy/kubetest/doc.go'
	need_docker
	run_suite || return
	sed -nE 's/.*_test.go:[0-9]+: ([0-9]+ charges|the Service)/    \1/p' "$scratch/output" >"$scratch/summary"
}

check_compose() {
	need_docker
	docker compose version >/dev/null 2>&1 || need docker-compose docker-compose
	need curl curl
	need haproxy haproxy
	# The test must run where the engine publishes its ports.
	read_tests ${ONCED_DOCKER_NETNS:+nsenter "--net=$ONCED_DOCKER_NETNS"} scripts/compose-test -json -vet=off
}

# campaign OPTION... injects faults into a cluster in its own network namespaces.
campaign() {
	need ip iproute2
	need unshare util-linux
	need_root 'to create network namespaces'
	scripts/chaos --isolated "$@"
	case $? in
	0) ;;
	77) skip_check 'this machine does not allow network namespaces' ;;
	*) return 1 ;;
	esac
}

# The seed begins with late responses, a damaged log, a paused leader, and a failing disk. A new fault changes that order.
# The faults tamper-* follow the last round.
check_chaos() { campaign --duration 40s --round 20s --seed 643504; }

check_planted() { campaign --prove --seed 12; }

check_campaign() { campaign --duration 20m --encrypt; }

# Each fuzz target gets a number of inputs instead of a time limit, because Go sometimes reports a run
# that reaches its time limit as failed (golang/go#75804).
check_fuzz() {
	local targets file target inputs code=0
	targets=$(git grep -o '^func Fuzz[A-Za-z0-9_]*' -- '*_test.go') || return
	while IFS=: read -r file target; do
		target=${target#func }
		printf '%s %s\n' "$file" "$target"
		inputs=500000
		[[ $target != FuzzCalls ]] || inputs=5000 # Each of its inputs has hundreds of calls.
		go_test -tags "$all_tags" -run '^$' -fuzz "^$target\$" -fuzztime "${inputs}x" -fuzzminimizetime 20x -timeout 20m "./$(dirname "$file")" </dev/null || code=1
	done <<<"$targets"
	return $code
}
