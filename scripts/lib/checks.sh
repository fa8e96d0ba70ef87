# shellcheck shell=bash
# Defines a function for each check that plan.sh lists. Each runs in a process of its own.

: "${scratch:?}"

readonly staticcheck=honnef.co/go/tools/cmd/staticcheck@v0.8.2
readonly govulncheck=golang.org/x/vuln/cmd/govulncheck@v1.11.0
readonly virtual='^(TestLongLeases|TestLongRetention|TestLongIdlePurge|TestRenewals|TestTimeAfterRestart|TestTimeOfIdleCluster|TestRandom|TestPowerCut.*|TestCatchUp.*|TestLastCopyIsKept)$'

# Gin compiles much faster without its support for MessagePack.
readonly gin_tags=nomsgpack

# The packages that CI tests with the race detector.
readonly core=(./store ./cluster/... ./fsm/... . ./protect ./gateway ./client ./httpapi ./redisapi)

# These tests repeat a sequence for each possible fault or input. The race detector would only slow them down,
# and it does not allow the way in which bbolt reads damaged pages.
readonly exhaustive='^(TestChanged(Byte|Vote)IsRefused|TestInterrupted(Migration|Recovery)|TestMovedKeysKeepTheirMeaning|TestPowerLossWhile.*|TestRestoreInterrupted|TestStablePowerLoss|TestSystemErrorIsNotDamage|Test(Table|Values)Model)$'

# These tests compile onced with each planted bug.
readonly planted_bugs='^(TestBugs|TestSearchFindsBugs)$'

# These tests of the suites of processes do not fit into CI, because they run under load or compile an earlier release.
readonly slow='^(TestCheckout|TestOrders|TestRecipesWithFrozenNode|TestRotationUnderLoad|TestBesideRelease|Test(Labels|Mistake)WithEarlierRelease)$'

# summarize_counts shows what a test has logged after the word "counted".
summarize_counts() { sed -n 's/.* counted /    /p' "$scratch/output" >"$scratch/summary"; }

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
	go vet ./... && enter_module e2e/routers && go vet -tags "$gin_tags" .
}

check_staticcheck() {
	GOBIN=$scratch go install "$staticcheck" || skip_check "$staticcheck cannot be downloaded or built"
	STATICCHECK_CACHE=$(go env GOCACHE)/staticcheck
	export STATICCHECK_CACHE
	"$scratch/staticcheck" ./... && enter_module e2e/shops && "$scratch/staticcheck" . &&
		enter_module ../routers && "$scratch/staticcheck" -tags "$gin_tags" .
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

# The flag -short leaves out the tests that start processes or take long. Those in virtual time have their own check.
check_short() { go_test -short -skip "$virtual" -timeout 15m ./...; }

# other_packages prints the packages that neither belong to the core nor have a check of their own.
other_packages() { go list ./... | grep -vxFf <(go list "${core[@]}" ./cmd/onced ./e2e/... ./lab/explore); }

# The tests of the test tools are left to the check race.
# shellcheck disable=SC2086 # Import paths have no spaces.
check_unit() {
	local others
	want redis-server redis-server
	others=$(other_packages | grep -vE '/onced/(lab|scripts)') && compile -race "${core[@]}" && compile $others || return
	go_test_race -skip "$virtual|$exhaustive" -timeout 15m "${core[@]}" && go_test -skip "$exhaustive" -timeout 15m $others
}

# The race detector would only slow down internal/coding.
# shellcheck disable=SC2086
check_race() {
	local others
	want redis-server redis-server
	others=$(other_packages | grep -v /internal/coding) && compile -race $others || return
	go_test_race -skip "$planted_bugs|$exhaustive" -timeout 15m $others
}

check_search() { go_test -skip "$planted_bugs" -timeout 30m ./lab/explore; }

check_exhaustive() { go_test -run "$exhaustive" -timeout 30m ./store ./cluster ./fsm ./internal/legacy; }

check_bugs() { go_test -run "$planted_bugs" -timeout 30m ./lab/explore ./lab/chaos; }

# Hours of leases pass in virtual time, random calls meet random faults, and leaders lose power.
check_virtual() { ONCED_SEEDS=${SEEDS:-40} go_test -timeout 30m -run "$virtual" ./cluster; }

want_e2e() {
	want_frameworks
	want curl curl
	want prometheus prometheus
	want redis-server redis-server
	want strace strace
	want_laravel
	want_postgres
}

# Checks that start onced use -count=1, because Go's test cache does not know the binary. Their tests wait for about half
# of the time, so more of them run at once than the machine has cores.
check_e2e() {
	want_e2e
	go_test -count=1 -parallel 4 -skip "$slow" -timeout 30m ./e2e
}

check_extended() {
	want_e2e
	other_long_tests -timeout 60m
}

# Nodes, gateways, and commands report to files, because a test may neither read their output nor see them exit.
# Like e2e, it leaves out the tests under load, whose time limits such slow nodes can miss.
check_racenodes() {
	local code=0
	can_compile_c || skip_check "$(absent gcc gcc)"
	want_e2e
	ONCED_E2E_BINARY='' ONCED_E2E_RACE=1 GORACE="$GORACE log_path='$scratch/race'" go_test -count=1 -skip "$slow" -timeout 90m ./e2e || code=1
	! cat "$scratch"/race.* 2>/dev/null || code=1
	return $code
}

check_commands() {
	want_frameworks
	want curl curl
	want fish fish
	want zsh zsh
	want redis-server redis-server
	want_postgres
	go_test -count=1 -parallel 4 -skip "$slow" -timeout 30m ./cmd/onced
}

# want_frameworks names what the tests with web frameworks and proxies miss.
want_frameworks() {
	want_npm_packages
	want_pip_packages
	want haproxy haproxy
	want nginx nginx-light
}

check_frameworks() {
	want_frameworks
	go_test -count=1 -parallel 3 -skip "$slow|^TestNodeVersions$" -timeout 20m ./e2e/frameworks || return
	enter_module e2e/routers
	go_test -tags "$gin_tags" -count=1 -timeout 5m .
}

check_slow() {
	want_frameworks
	want_postgres
	go_test -count=1 -p 1 -run "$slow" -timeout 20m ./e2e ./e2e/frameworks ./cmd/onced
}

# The middleware depends on the internals of frameworks, which any release can change. The newest packages can need the
# newest Node.js, which is the last one in ONCED_NODE_VERSIONS. The tests of the client add Nest on Fastify, and patterns.
check_newest() {
	[[ -z ${ONCED_NODE_VERSIONS:-} ]] || PATH=$(dirname "${ONCED_NODE_VERSIONS##*:}"):$PATH
	need node nodejs
	need npm npm
	need python3 python3
	install_newest "$scratch" && unlocked_versions "$scratch" | sed 's/^/    /' >"$scratch/summary" || return
	export ONCED_NODE_MODULES=$scratch/node/node_modules PATH=$scratch/python/bin:$PATH
	local code=0
	go_test -count=1 -timeout 30m -run '^TestScenarios$' ./e2e/frameworks || code=1
	node_test node clients/node/test/{errors,patterns}.test.cjs || code=1
	return $code
}

check_orders() {
	want_frameworks
	long_test orders -v -timeout 45m
}

# 3,000 orders are paid with pays, while the services and the leader are killed and backups are restored.
check_payments() {
	want_npm_packages
	want_pip_packages
	long_test payments -v -timeout 45m && summarize_counts
}

# Open-source shops take payments with and without onced. The tests install them.
check_shops() {
	want chromium chromium
	want_postgres
	enter_module e2e/shops
	go vet . && go_test -count=1 -v -timeout 60m .
}

# Each service of examples/checkout finishes 1,000 checkouts while it and the leader are killed, 1,000 during rolling
# deployments, and 10,000 after an outage.
check_checkout() {
	want_npm_packages
	want_pip_packages
	want_postgres
	(enter_module examples/checkout/go && go vet .) || return
	long_test checkout -v -timeout 75m && summarize_counts
}

# 3,000 orders are each paid with three keys, with and without once_per, while the service and the leader are killed.
check_guards() { long_test guards -v -timeout 45m; }

# Each secret, authority, key, and token is replaced three times under load, while the leader is killed.
check_rotation() { long_test rotation -v -timeout 45m; }

# Backups and large responses go to a real SeaweedFS. The test with a backup of 2 GiB needs 10 GiB of disk space.
check_s3() {
	has weed || skip_check "$(absent weed 'seaweedfs from conda-forge')"
	long_test s3 -v -timeout 45m
}

check_releases() { go_test -count=1 -timeout 10m ./e2e/releases; }

check_differential() { go_test -count=1 -v -timeout 45m ./e2e/differential; }

check_upgrade() {
	want_npm_packages
	want_pip_packages
	long_test upgrade -v -timeout 60m && summarize_counts
}

check_packages() {
	want_npm_packages
	want_pip_packages
	go_test -count=1 -timeout 20m ./e2e/packaging
}

check_bundlers() { long_test bundlers -timeout 20m; }

check_goinstall() { long_test goinstall -timeout 30m; }

# The clients for Node.js and Python run the test vectors and talk to a real node. All runs happen at the same time,
# because they wait most of the time.
check_clients() {
	local initials
	is_ready npm || is_ready pip || skip_check "$(why_not_ready npm); $(why_not_ready pip)"
	if want_setup npm 'the Node.js client'; then start_part node_test node --test-concurrency 2 clients/node/test/*.test.*js; fi
	if want_setup pip 'the Python client'; then
		for initials in a-l m-n o-r '!a-r'; do start_part python_test clients/python/tests "test_[$initials]*.py"; done
	fi
	wait_parts
}

need_java() {
	need javac default-jdk-headless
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
	maven -DskipTests package && long_test conform -parallel 4 -timeout 30m
}

check_payouts() {
	need_java
	want_pip_packages
	long_test payouts -v -timeout 30m && summarize_counts
}

check_generated() {
	need_java
	want_npm_packages
	want_pip_packages
	long_test generated -v -timeout 30m
}

# Repeats the tests of the client and the scenarios of the frameworks with the oldest and the newest Node.js.
check_versions() {
	local node nodes
	is_ready npm || skip_check "$(why_not_ready npm)"
	[[ -n ${ONCED_NODE_VERSIONS:-} ]] || skip_check 'ONCED_NODE_VERSIONS is not set'
	IFS=: read -ra nodes <<<"$ONCED_NODE_VERSIONS"
	for node in "${nodes[@]}"; do start_part node_test "$node" clients/node/test/*.test.*js; done
	wait_parts && go_test -count=1 -run '^TestNodeVersions$' -timeout 20m ./e2e/frameworks
}

check_surface() {
	want mvn maven
	want_npm_packages
	enter_module e2e/surface
	go vet ./... && go_test -count=1 -timeout 15m ./...
}

check_stripe() {
	enter_module gateway/stripetest
	go vet ./... && go_test_race -timeout 10m ./...
}

check_grpc() {
	want_pip_packages
	enter_module gateway/grpctest
	go vet ./... && go_test_race -timeout 10m ./...
}

check_redis() {
	want_npm_packages
	want_pip_packages
	want redis-cli redis-tools
	enter_module redisapi/clienttest
	go vet ./... && go_test_race -timeout 10m ./...
}

# Measures each Redis client with each setting during faults. The advice in docs/redis.md follows from the results.
check_resending() {
	want_npm_packages
	want_pip_packages
	want_laravel
	want javac default-jdk-headless
	want mvn maven
	want redis-server redis-server
	long_test resending -v -timeout 45m
}

# browser_test OPTION... runs the tests of the console. Chromium writes to the home directory, so they get their own.
browser_test() {
	need chromium chromium
	enter_module console/browsertest
	go vet ./... &&
		go_test -count=1 "$@" -exec "env -u XDG_CACHE_HOME -u XDG_CONFIG_HOME -u XDG_DATA_HOME 'HOME=$scratch'" ./...
}

check_console() { browser_test -timeout 10m; }

# The site is built for a path, as on GitHub Pages, where more links can break than at the root of a host.
check_site() {
	is_ready npm-site || skip_check "$(why_not_ready npm-site)"
	scripts/site --base /manual/ --out "$scratch/manual" &&
		ONCED_SITE=$scratch/manual browser_test -timeout 10m -run '^TestSite$'
}

# Repeats the tests of the console, and finds the operations of one order among a million keys.
check_labels() { ONCED_LONG=1 browser_test -v -timeout 45m; }

check_bench() {
	local -r selected=(. ./frontend/... ./report ./system ./clients ./internal/...)
	cd lab/bench || return
	go list -deps "${selected[@]}" >/dev/null || skip_check 'the Go modules of lab/bench cannot be downloaded'
	go vet "${selected[@]}" && go_test "${selected[@]}" || return
	./run --systems onced,raft,memory --workloads pairs,charge,crash,client,stages,growth --runs 1 --keys 100 --duration 300ms \
		--callers 64 --charge-callers 64 --fill 1000 --growth-keys 3000 --out "$scratch/bench" || return
	want_setup npm 'the applications' && want_setup pip 'the applications' || return 0
	has redis-server || { skip_part 'the applications' "$(absent redis-server redis-server)"; return; }
	./run apps --nodes 1 --runs 1 --callers 4 --duration 100ms --warm-up 32 --out "$scratch/bench" &&
		./run apps --nodes 1 --only express --memory 100
}

check_systemd() {
	need systemd-analyze systemd
	go_test -count=1 -run '^TestUnits$' ./e2e/install
}

# install_test PATTERN runs tests of a release.
install_test() { ONCED_INSTALL_TEST=1 go_test -count=1 -v -timeout 45m -run "^($1)\$" ./e2e/install; }

check_release() {
	(cd release && go vet . && go_test .) || return
	need_docker
	need_java
	need_debian jq python3-wheel rpm skopeo
	install_test TestRelease
}

check_install() {
	need_docker_network
	need_root 'to create a Debian system in a temporary directory'
	need npm npm
	need_debian debootstrap python3-venv
	install_test 'TestInstall|TestProduction' && summarize_counts
}

check_demo() { "$ONCED_BINARY" demo --keys 1000 --repeats 500 --concurrency 32 --kill; }

# Go's test cache does not know the files that kubectl reads.
check_manifests() {
	need kubectl kubernetes-client
	enter_module deploy/kubetest
	go vet ./... && go_test -count=1 -skip '^TestGuide$' -timeout 30m ./...
}

check_kubernetes() {
	[[ -n ${ONCED_KUBECONFIG:-} ]] || skip_check 'ONCED_KUBECONFIG does not name a disposable cluster; see deploy/kubetest/doc.go'
	need_docker
	need kubectl kubernetes-client
	enter_module deploy/kubetest
	go_test -count=1 -v -timeout 60m -run '^TestGuide$' || return
	sed -nE 's/.*_test.go:[0-9]+: ([0-9]+ charges|the Service)/    \1/p' "$scratch/output" >"$scratch/summary"
}

check_compose() {
	need_docker
	docker compose version >/dev/null 2>&1 || need docker-compose docker-compose
	need curl curl
	need haproxy haproxy
	# The test must run where the engine publishes its ports.
	${ONCED_DOCKER_NETNS:+nsenter "--net=$ONCED_DOCKER_NETNS"} scripts/compose-test
}

check_services() {
	want curl curl
	want haproxy haproxy
	go_test -count=1 -timeout 10m ./e2e/compose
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
		go_test -run '^$' -fuzz "^$target\$" -fuzztime "${inputs}x" -fuzzminimizetime 20x -timeout 20m "./$(dirname "$file")" </dev/null || code=1
	done <<<"$targets"
	return $code
}

# A node joins through a slow link, while more than 1 GiB of log is written. This needs 10 GiB of disk space.
check_catchup() { long_test catchup -v -timeout 30m; }

# Imports a million keys from Redis and 100,000 rows from PostgreSQL, and sends a retry for each of them.
check_import() {
	want redis-server redis-server
	want_postgres
	long_test import -v -timeout 45m
}
