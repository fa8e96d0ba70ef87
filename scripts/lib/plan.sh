# shellcheck shell=bash
# Lists the checks, and selects the jobs of a run.

# Each row has the name of a check, the first of --ci, --all, and --long that includes it, its kind, and the setup jobs
# that it needs. Checks start in this order, as soon as their kind allows:
#
#   untimed  passes however slow the machine is, so two run at a time; the longest come first
#   timed    has leases or timeouts in real time, so nothing runs beside it
readonly check_table='format ci untimed
staticcheck ci untimed
bugs all untimed
vulnerabilities long untimed
exhaustive ci untimed
search ci untimed
lint ci untimed npm-lint pip-lint npm pip npm-site npm-vendure
virtual ci untimed
vet ci untimed
differential ci untimed
manifests all untimed
systemd ci untimed
short long timed
demo long timed binary
unit ci timed binary
commands ci timed binary npm pip
e2e ci timed binary npm pip
frameworks ci timed binary npm pip
clients ci timed binary npm pip
java ci timed binary
releases ci timed binary
surface ci timed binary npm
services ci timed binary
compose ci timed binary
chaos all timed
race all timed binary
slow all timed binary npm pip
versions all timed binary npm pip
redis all timed binary npm pip
grpc all timed binary pip
stripe all timed binary
console all timed binary
packages all timed binary npm pip
bundlers all timed binary
conform all timed binary
site all timed binary npm-site
bench all timed binary npm pip
release long timed
install long timed
goinstall long timed binary
import long timed binary
s3 long timed binary
catchup long timed
newest long timed binary
orders long timed binary npm pip
payments long timed binary npm pip
payouts long timed binary pip
generated long timed binary npm pip
shops long timed binary
checkout long timed npm pip
guards long timed binary
rotation long timed binary
labels long timed binary
resending long timed npm pip
upgrade long timed binary npm pip
extended long timed binary npm pip
racenodes long timed binary npm pip
kubernetes long timed
fuzz long timed binary
planted long timed
campaign long timed'

# These checks run without arguments. They must need only Go, Git, and Bash, and download nothing but Go modules.
readonly quick_checks='format vet short demo'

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
	while read -r name _ kind needs; do
		[[ " $1 " == *" $name "* ]] || continue
		checks+="$name $kind"$'\n'
		for need in $needs; do
			[[ " $setup " == *" $need "* ]] || { setup+=" $need"; echo "$need setup"; }
		done
	done <<<"$check_table"
	printf '%s' "$checks"
}
