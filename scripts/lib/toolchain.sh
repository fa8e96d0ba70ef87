# shellcheck shell=bash
# Selects the version of Go that builds a release, unless GOTOOLCHAIN names one. Go downloads it like a module.
# A binary contains the standard library, so raise this version when the check vulnerabilities fails.

[[ ${GOTOOLCHAIN:-} == go* ]] || export GOTOOLCHAIN=go1.27.5

# Analyzers such as govulncheck run a command of Go that ignores GOTOOLCHAIN.
PATH=$(go env GOROOT)/bin:$PATH
