# shellcheck shell=bash
# Lists the checks, and selects the jobs of a run.

# These directories of e2e use the harness in e2e/internal/rig.
readonly commands='./e2e/cli ./e2e/keys ./e2e/manual'
readonly clusters='./e2e/gateway ./e2e/cluster ./e2e/mistakes ./e2e/storage ./e2e/security ./e2e/monitoring ./e2e/redis ./e2e/transfer ./e2e/backup'

# The columns are:
#
#   name
#   set    the first of --ci, --all, and --long that includes the check
#   kind   an untimed check passes however slow the machine is, so two run at a time; a timed check runs alone
#   setup  the jobs of setup.sh that it needs
#   tags   build tags; the check runs the tests in the files that have the last one
#   ...    the directories of these tests, and flags for go test
#
# A check that does more than run its tests has a function in checks.sh. Checks start in this order, so the longest of the
# untimed ones come first.
readonly check_table="\
format          ci   untimed
staticcheck     ci   untimed
exhaustive      ci   untimed -               exhaustive    ./lab/explore ./cluster ./store ./fsm ./internal/legacy
bugs            all  untimed -               long          ./lab/explore ./lab/chaos
vulnerabilities long untimed
lint            ci   untimed npm-lint,pip-lint,npm,pip,npm-site,npm-vendure
vet             ci   untimed
differential    ci   untimed -               e2e           ./e2e/differential
surface         ci   untimed -               e2e           ./e2e/surface
manifests       all  untimed -               -             ./deploy/kubetest
setup           -    untimed npm,pip
quick           -    timed   -               -             ./...
demo            long timed
unit            ci   timed
e2e             ci   timed   binary,npm,pip  e2e           -p=2 -parallel=2 $commands $clusters ./e2e/compose ./e2e/install
frameworks      ci   timed   binary,npm,pip  nomsgpack,e2e -parallel=3 ./e2e/frameworks ./e2e/routers
clients         ci   timed   binary,npm,pip
java            ci   timed   binary
releases        ci   timed   binary          e2e           ./e2e/releases
compose         ci   timed   binary          e2e,slow      ./e2e/compose
chaos           all  timed
race            all  timed
slow            all  timed   binary,npm,pip  e2e,slow      -p=1 ./e2e/checkout ./e2e/frameworks ./e2e/gateway ./e2e/manual ./e2e/mistakes ./e2e/packaging ./e2e/security ./e2e/sizes
libraries       all  timed   binary,npm,pip  -             -race ./gateway/grpctest ./gateway/stripetest ./redisapi/clienttest
console         all  timed   binary,npm      -             ./console/browsertest
site            all  timed   binary,npm-site slow          ./console/browsertest
packages        all  timed   binary,npm,pip  e2e           ./e2e/packaging
conform         all  timed   binary          e2e           -parallel=4 ./lab/conform
bench           all  timed   binary,npm,pip
release         long timed   -               e2e,slow      ./e2e/install
install         long timed   -               e2e,long      ./e2e/install
extended        long timed   binary,npm,pip  e2e,long      -p=1 ./gateway ./store ./e2e/backup ./e2e/cluster ./e2e/differential ./e2e/gateway ./e2e/generated ./e2e/packaging ./e2e/redis ./e2e/security ./e2e/storage ./e2e/transfer ./console/browsertest
checkout        long timed   binary,npm,pip  e2e,long      ./e2e/checkout
orders          long timed   binary,npm,pip  e2e,long      ./e2e/frameworks
upgrade         long timed   binary,npm,pip  e2e,long      ./e2e/releases
shops           long timed   binary          e2e           ./e2e/shops
newest          long timed   binary
racenodes       long timed   binary,npm,pip
kubernetes      long timed   -               long          ./deploy/kubetest
fuzz            long timed   binary
planted         long timed
campaign        long timed"

# These checks run without arguments. They must need only Go, Git, and Bash, and download nothing but Go modules.
readonly quick_checks='format vet quick'

# row_of NAME prints the row of a check. It fails if the name is unknown.
row_of() {
	local name rest
	while read -r name rest; do
		[[ $name != "$1" ]] || { echo "$name $rest"; return; }
	done <<<"$check_table"
	return 1
}

# checks_of SETS prints the names of the checks of these sets on one line.
checks_of() {
	local name set
	while read -r name set _; do
		[[ " $1 " != *" $set "* ]] || printf '%s ' "$name"
	done <<<"$check_table"
}

# added_by SET prints the checks of the set that are not quick.
added_by() {
	local name
	for name in $(checks_of "$1"); do
		[[ " $quick_checks " == *" $name "* ]] || printf '%s ' "$name"
	done
}

list_checks() {
	local name set
	for name in $quick_checks; do echo "$name"; done
	for set in ci all long; do
		for name in $(added_by "$set"); do echo "$name (--$set)"; done
	done
}

# plan NAMES prints the name and the kind of each job that these checks require, with the setup jobs first.
plan() {
	local name kind needs need setup='' checks=''
	while read -r name _ kind needs _; do
		[[ " $1 " == *" $name "* ]] || continue
		checks+="$name $kind"$'\n'
		for need in ${needs//,/ }; do
			[[ " - $setup " == *" $need "* ]] || { setup+=" $need"; echo "$need setup"; }
		done
	done <<<"$check_table"
	printf '%s' "$checks"
}
