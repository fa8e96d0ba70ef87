# shellcheck shell=bash
# Runs the long forms of tests, which ONCED_LONG selects.

# These tests have a check of their own. Each row has the check, the package, and a pattern for the tests. The check
# extended runs all others, so a new long form needs no row.
readonly long_table='bundlers e2e/packaging ^TestBundlers$
catchup e2e ^TestJoinThroughSlowLink$
checkout e2e ^TestCheckout
conform lab/conform .
generated e2e/generated .
goinstall e2e/packaging ^(TestGoInstallFromGit|TestBuildFromClone)$
guards e2e ^TestOneChargePerOrder$
import e2e ^TestImport
labels console/browsertest .
orders e2e/frameworks ^TestOrders$
payments e2e/frameworks ^TestPayments$
payouts e2e/frameworks ^TestPayouts$
resending e2e ^TestRedis(Advice|Resending|Failover)$
rotation e2e ^TestRotationUnderLoad$
s3 e2e ^TestS3
upgrade e2e/releases .'

# long_test CHECK OPTION... runs the tests in the row of the check.
long_test() {
	local row dir pattern
	row=$(grep "^$1 " <<<"$long_table") || { echo "long_table has no row for $1"; return 1; }
	read -r _ dir pattern <<<"$row"
	ONCED_LONG=1 go_test -count=1 "${@:2}" -run "$pattern" "./$dir"
}

# other_long_tests OPTION... runs each package whose tests mention ONCED_LONG, without the tests in long_table.
other_long_tests() {
	local dirs dir taken code=0
	dirs=$(git grep --untracked -lw ONCED_LONG -- '*_test.go' | xargs -n 1 dirname | sort -u) || return
	for dir in $dirs; do
		taken=$(awk -v dir="$dir" '$2 == dir { print $3 }' <<<"$long_table" | paste -sd '|' -)
		[[ $taken != . ]] || continue
		(cd "$dir" && ONCED_LONG=1 go_test -count=1 "$@" -skip "$taken" .) || code=1
	done
	return $code
}
