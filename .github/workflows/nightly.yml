# Runs all checks each night, including the long ones. One of them, vulnerabilities, runs govulncheck.
name: Nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3] # A job may take only six hours.
    uses: ./.github/workflows/ci.yml
    with:
      part: ${{ matrix.part }}

  kubernetes:
    runs-on: ubuntu-latest # It has Docker and kubectl.
    env:
      ONCED_CI: 1
      ONCED_KUBECONFIG: /tmp/onced-kubeconfig
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The check builds an earlier release from its commit.
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: '1.27'
      - run: go install sigs.k8s.io/kind@v0.30.0 # with Kubernetes 1.34
      - run: deploy/kubetest/kind.sh create
      - run: scripts/test kubernetes
