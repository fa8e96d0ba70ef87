# Builds a pushed tag with scripts/release, and attaches the files to a GitHub release.
name: Release

on:
  push:
    tags: ['v[0-9]+.[0-9]+.[0-9]+', 'v[0-9]+.[0-9]+.[0-9]+-*']

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-latest # It has Maven.
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The script refuses a version that belongs to another commit of the clone.
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: '1.27' # The script downloads the version that builds the release.
          cache: false # Nothing from another run may get into the files.
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 25
      - run: scripts/release "$GITHUB_REF_NAME"
      - run: ls dist/*/*.jar # If the Java client is left out, the script only warns.
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: dist

  # Only this job may write, and it runs no code of the repository or its dependencies.
  publish:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: |
          version=${GITHUB_REF_NAME#v}
          gh release create "$GITHUB_REF_NAME" "$version"/* --verify-tag --prerelease="$PRERELEASE" \
            --title "onced $version" --notes-file "$version/RELEASE_NOTES.md"
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
