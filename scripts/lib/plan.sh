# shellcheck shell=bash
# Lists the checks, and selects the jobs of a run.

# Each row has the name of a check, its kind, and the setup jobs that it needs. Checks start in this order, as soon as
# their kind allows:
#
#   background  does not depend on time, so it runs at a low priority beside the others, one at a time
#   busy        depends on time and uses all cores, so only a background check runs beside it; those that leave the
#               most time to it come first
#   waiting     depends on time but mostly waits, so two run at a time; the longest come first
#   long        runs alone, and only with --long or by name
readonly check_table='format background
lint background npm-lint pip-lint npm pip npm-site
vet background
staticcheck background
systemd background
manifests background
pure background
virtual background
short busy
demo busy binary
chaos busy
bench busy binary
redis busy binary npm pip
grpc busy binary pip
stripe busy binary
site busy binary npm-site
compose busy
unit busy binary
e2e waiting binary npm pip
frameworks waiting binary npm pip
clients waiting binary npm pip
packages waiting binary npm pip
surface waiting binary npm
console waiting binary
services waiting binary
releases waiting binary
release long
install long
goinstall long binary
import long binary
s3 long binary
catchup long
newest long binary
orders long binary npm pip
payments long binary npm pip
checkout long npm pip
guards long binary
rotation long binary
labels long binary
resending long npm pip
upgrade long binary npm pip
kubernetes long
fuzz long binary
planted long
campaign long'

# These checks run without arguments. They must need only Go, Git, and Bash, and download nothing but Go modules.
readonly quick_checks='format vet short demo'

# checks_of KINDS prints the names of the checks of these kinds on one line.
checks_of() {
	local name kind
	while read -r name kind _; do
		[[ " $1 " != *" $kind "* ]] || printf '%s ' "$name"
	done <<<"$check_table"
}

usual_checks() { checks_of 'background busy waiting'; }

# other_checks prints the usual checks that are not quick.
other_checks() {
	local name
	for name in $(usual_checks); do
		[[ " $quick_checks " == *" $name "* ]] || printf '%s ' "$name"
	done
}

long_checks() { checks_of long; }

list_checks() {
	local name
	for name in $quick_checks; do echo "$name"; done
	for name in $(other_checks); do echo "$name (--all)"; done
	for name in $(long_checks); do echo "$name (--long)"; done
}

# plan NAMES prints the name and the kind of each job that these checks require, with the setup jobs first.
plan() {
	local name kind needs need setup='' checks=''
	while read -r name kind needs; do
		[[ " $1 " == *" $name "* ]] || continue
		checks+="$name $kind"$'\n'
		for need in $needs; do
			[[ " $setup " == *" $need "* ]] || { setup+=" $need"; echo "$need setup"; }
		done
	done <<<"$check_table"
	printf '%s' "$checks"
}
