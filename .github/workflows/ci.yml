# Runs .ci/run for each push and pull request. nightly.yml calls it for the long checks.
name: CI

on:
  push:
  pull_request:
  workflow_call:
    inputs:
      part:
        description: Which third of all checks to run, from 1 to 3. None has kubernetes, which needs a cluster
        type: number
        required: true

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-bookworm # .ci/run needs Debian.
      options: --privileged --init --cgroupns=host # The checks create namespaces, and start a Docker engine.
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The checks build earlier releases from their commits.
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --system safe.directory '*' # The runner's user owns the clone, and root runs the checks.
      - shell: bash
        run: |
          export DOCKER_HOST=unix:///nonexistent # The runner's engine could not mount this container's files.
          [[ -n $PART ]] || exec .ci/run
          names=$(scripts/test --list)
          mapfile -t checks < <(awk -v part="$PART" 'NR % 3 + 1 == part && $1 != "kubernetes" { print $1 }' <<<"$names")
          .ci/run "${checks[@]}"
        env:
          PART: ${{ inputs.part }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: timings${{ inputs.part }}
          path: .timings
          include-hidden-files: true
