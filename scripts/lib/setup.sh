# shellcheck shell=bash
# Defines the setup jobs, which build onced and install the locked npm and Python packages, and passes their results
# to the checks.

: "${root:?}" "${scratch:?}"

readonly packages=$root/.packages
readonly binary=$ONCED_TEST_DIR/binary/onced

setup_binary() { go build -o "$binary" ./cmd/onced; }

setup_npm() { install_npm e2e/packages node; }

setup_pip() { install_pip e2e/packages python; }

setup_npm_lint() { install_npm scripts/lint lint-node; }

setup_pip_lint() { install_pip scripts/lint lint-python; }

setup_npm_site() { install_npm docs/site site; }

# lint needs only the types that examples/vendure uses, not the hundreds of packages that run Vendure.
setup_npm_vendure() { install_npm e2e/shops/testdata/vendure vendure @vendure/core @vendure/common @nestjs/common typeorm; }

# install_once DIR INPUTS COMMAND... runs the command in an empty DIR, unless DIR was installed from the same inputs.
# The inputs are recorded last and removed first, so an interrupted installation starts over.
install_once() (
	local -r dir=$1 inputs=$1$'\n'$2 # A virtual environment cannot be moved, so its path is an input.
	mkdir -p "$packages" && exec 9>"$dir.lock" || exit
	! has flock || flock 9 # Another run may be installing into the same directory.
	[[ ! -f $dir/.inputs || $(<"$dir/.inputs") != "$inputs" ]] || exit 0
	rm -f "$dir/.inputs" && rm -rf "$dir" && mkdir "$dir" && cd "$dir" && "${@:3}" && printf '%s' "$inputs" >.inputs
)

# install_npm SOURCE NAME [PACKAGE...] installs SOURCE/package-lock.json into .packages/NAME. If packages are named, it
# installs only those, without their dependencies.
install_npm() {
	local -r source=$root/$1
	local inputs
	need node nodejs
	need npm npm
	node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)' ||
		skip_check "Node.js $(node --version) is too old for the locked packages; install nodejs 26 or later"
	inputs=$(node -p '[process.version, process.platform, process.arch].join()' && cat "$source"/package{,-lock}.json) &&
		install_once "$packages/$2" "$inputs${*:3}" npm_ci "$source" "${@:3}"
}

# npm_ci SOURCE [PACKAGE...] copies the whole directory, because it can have workspaces.
npm_ci() { cp -R "$1/." . && reduce_lock "${@:2}" && npm ci --ignore-scripts --no-audit --no-fund; }

# reduce_lock [PACKAGE...] removes all other packages from the files in the current directory, unless none is named.
reduce_lock() {
	(($# == 0)) || node -e 'const dependencies = {}, packages = { "": { dependencies } }
		for (const name of process.argv.slice(1)) {
			const { version, integrity } = require("./package-lock.json").packages["node_modules/" + name]
			dependencies[name] = version
			packages["node_modules/" + name] = { version, integrity }
		}
		fs.writeFileSync("package.json", JSON.stringify({ dependencies }))
		fs.writeFileSync("package-lock.json", JSON.stringify({ lockfileVersion: 3, packages }))' "$@"
}

# install_pip SOURCE NAME installs SOURCE/requirements.txt into the virtual environment .packages/NAME.
install_pip() {
	local -r requirements=$root/$1/requirements.txt
	local python inputs
	need python3 python3
	# If python3 belongs to the environment that is about to be replaced, only the target of its link remains.
	python=$(python3 -c 'import os, sys; print(os.path.realpath(sys.executable))') || skip_check "$(absent python3 python3)"
	"$python" -c 'import sys; sys.exit(sys.version_info < (3, 15))' ||
		skip_check "$("$python" --version) is too old for the locked packages; install python3 3.15 or later"
	"$python" -c 'import ensurepip, venv' || skip_check "$(absent "Python's module venv" python3-venv)"
	inputs=$(echo "$python" && "$python" -VV && cat "$requirements") &&
		install_once "$packages/$2" "$inputs" pip_install "$python" "$requirements"
}

# pip_install PYTHON REQUIREMENTS installs only what is locked, and verifies that the lock is complete.
pip_install() {
	"$1" -m venv . && bin/python3 -m pip install --no-deps --only-binary :all: --requirement "$2" && bin/python3 -m pip check
}

# install_newest DIR installs the newest release of each package of e2e/packages into DIR/node and DIR/python. An alias
# such as express4 keeps its major version. Peer dependencies are ignored, because they would hold frameworks back.
install_newest() {
	local -r source=$root/e2e/packages
	mkdir "$1/node" || return
	node -p 'const { dependencies } = require(process.argv[1])
		for (const [name, version] of Object.entries(dependencies)) dependencies[name] = /^npm:.*@\d+/.exec(version)?.[0] ?? "latest"
		JSON.stringify({ dependencies })' "$source/package.json" >"$1/node/package.json" &&
		npm install --prefix "$1/node" --legacy-peer-deps --ignore-scripts --no-audit --no-fund &&
		sed 's/==[^;]*//' "$source/requirements.txt" >"$1/requirements.txt" &&
		python3 -m venv "$1/python" &&
		"$1/python/bin/python3" -m pip install --only-binary :all: --requirement "$1/requirements.txt"
}

# unlocked_versions DIR prints the packages that install_newest has installed in another version than the locked one.
# shellcheck disable=SC2016 # JavaScript expands the expressions.
unlocked_versions() {
	node -e 'const [, locked, dir] = process.argv
		for (const [name, old] of Object.entries(require(locked).dependencies)) {
			const { version } = require(`${dir}/node/node_modules/${name}/package.json`)
			if (!old.endsWith(version)) console.log(`${name}@${version}`)
		}' "$root/e2e/packages/package.json" "$1" &&
		"$1/python/bin/python3" -m pip freeze | { grep -vixFf <(sed 's/;.*//' "$root/e2e/packages/requirements.txt") || :; }
}

# is_ready JOB reports whether the setup job has succeeded.
is_ready() { [[ -e $ONCED_TEST_DIR/$1/ready ]]; }

# why_not_ready JOB prints the reason for skipping what needs the setup job.
why_not_ready() {
	local reason
	IFS=$'\t' read -r _ reason <"$ONCED_TEST_DIR/$1/skips" || reason="the setup job $1 failed; its output is above"
	echo "$reason"
}

# want_setup JOB PART reports whether the setup job has succeeded, and otherwise records that the part is skipped.
want_setup() {
	is_ready "$1" && return
	skip_part "$2" "$(why_not_ready "$1")"
	return 1
}

want_npm_packages() { want_setup npm 'tests with npm packages'; }

want_pip_packages() { want_setup pip 'tests with Python packages'; }

# use_setup exports the results of the setup jobs. It fails if onced does not compile.
use_setup() {
	unset ONCED_BINARY ONCED_NODE_MODULES
	! is_ready npm || export ONCED_NODE_MODULES=$packages/node/node_modules
	! is_ready pip || export PATH=$packages/python/bin:$PATH
	[[ -d $ONCED_TEST_DIR/binary ]] || return 0
	is_ready binary || { why_not_ready binary; return 1; }
	export ONCED_BINARY=$binary
}
