# shellcheck shell=bash
# Defines the check lint. It runs ESLint, ruff, shellcheck, php -l, and actionlint on all files that exempt.txt does not
# list, and checks the types of those that are not tests.

: "${root:?}" "${scratch:?}" "${packages:?}"

readonly exempt_list=scripts/lint/exempt.txt

# language FILE prints the language of a file, if there is a linter for it.
language() {
	local first
	case $1 in
	*.js | *.[cm]js | *.ts | *.[cm]ts | *.tsx) echo javascript ;;
	*.py | *.pyi) echo python ;;
	*.php) echo php ;;
	*.sh | *.bash) echo shell ;;
	.github/workflows/*) echo workflow ;;
	*)
		LC_ALL=C IFS= read -r -n 200 first <"$1"
		[[ $first == '#!'* ]] || return 0
		case "$first " in
		*[/\ ]sh\ * | *[/\ ][bd]ash\ * | *[/\ ]ksh\ *) echo shell ;;
		*[/\ ]python*) echo python ;;
		esac
		;;
	esac
}

is_test() { [[ /$1 == /e2e/* || /$1 == */test/* || /$1 == */tests/* ]]; }

# verify_exemptions fails if a file on the list no longer exists. Otherwise, a new file could inherit its exemption.
verify_exemptions() {
	local file code=0
	while IFS= read -r file; do
		[[ $file == '#'* || -f $file ]] || { echo "$file does not exist; remove it from $exempt_list"; code=1; }
	done <"$exempt_list"
	return $code
}

# new_files prints the language and the name of each file that must be linted.
new_files() {
	local exempt files file kind
	exempt=$'\n'$(<"$exempt_list")$'\n' && files=$(list_files) || return
	while IFS= read -r file; do
		[[ $exempt != *$'\n'"$file"$'\n'* && $file != *.go ]] || continue
		kind=$(language "$file")
		[[ -z $kind ]] || echo "$kind $file"
	done <<<"$files"
}

# run_linter FUNCTION LANGUAGE all|source FILES calls the function with the matching files that new_files printed.
run_linter() {
	local kind file files=()
	while read -r kind file; do
		if [[ $kind == "$2" ]] && { [[ $3 == all ]] || ! is_test "$file"; }; then files+=("$file"); fi
	done <<<"$4"
	((${#files[@]} > 0)) || return 0
	echo "${1#lint_}: ${#files[@]} files"
	"$1" "${files[@]}"
}

lint_node() { NODE_PATH=$packages/lint-node/node_modules node "$@"; }

lint_eslint() {
	want_setup npm-lint ESLint || return 0
	lint_node "$packages/lint-node/node_modules/.bin/eslint" --config scripts/lint/eslint.config.cjs --max-warnings 0 "$@"
}

lint_tsc() {
	want_setup npm-lint tsc && want_setup npm tsc && want_setup npm-site tsc && want_setup npm-vendure tsc || return 0
	lint_node scripts/lint/typecheck.cjs "$@"
}

lint_ruff() {
	want_setup pip-lint ruff || return 0
	"$packages/lint-python/bin/ruff" check --config scripts/lint/ruff.toml --no-cache --output-format concise "$@"
}

# mypy gets one file at a time, because it rejects two files with the same module name.
lint_mypy() {
	local file code=0
	want_setup pip-lint mypy && want_setup pip mypy || return 0
	for file; do
		"$packages/lint-python/bin/mypy" --config-file scripts/lint/mypy.ini --cache-dir "$scratch/mypy" \
			--python-executable "$packages/python/bin/python3" --no-error-summary "$file" || code=1
	done
	return $code
}

lint_php() {
	local file code=0
	has php || { skip_part php "$(absent php php-cli)"; return; }
	for file; do php --no-php-ini --syntax-check "$file" || code=1; done
	return $code
}

lint_shellcheck() {
	has shellcheck || { skip_part shellcheck "$(absent shellcheck shellcheck)"; return; }
	shellcheck --norc --external-sources --format gcc "$@"
}

lint_actionlint() {
	has actionlint || { skip_part actionlint "$(absent actionlint 'actionlint from conda-forge')"; return; }
	actionlint "$@"
}

check_lint() {
	local files code=0
	verify_exemptions || code=1
	((code != 0)) || is_ready npm-lint || is_ready pip-lint || has shellcheck ||
		skip_check "$(why_not_ready npm-lint); $(why_not_ready pip-lint); $(absent shellcheck shellcheck)"
	files=$(new_files) || return
	run_linter lint_eslint javascript all "$files" || code=1
	run_linter lint_tsc javascript source "$files" || code=1
	run_linter lint_ruff python all "$files" || code=1
	run_linter lint_mypy python source "$files" || code=1
	run_linter lint_php php all "$files" || code=1
	run_linter lint_shellcheck shell all "$files" || code=1
	run_linter lint_actionlint workflow all "$files" || code=1
	return $code
}
