# Attaches the binaries of provisiond to the release of a version.
#
# GitHub starts no workflow for a push of more than three tags, and a version has one for each module. So after
# such a push, start this one by hand: gh workflow run release --ref v0.1.0
name: release
on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:
permissions:
  contents: write
jobs:
  dist:
    if: github.ref_type == 'tag' && startsWith(github.ref_name, 'v')
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # Go takes the version from the tag of the module
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: make dist
      - name: Check that the program knows its version
        run: bin/dist/provisiond-linux-amd64 version | grep -F "provisiond $GITHUB_REF_NAME "
      - name: Attach the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1 ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --notes "CHANGELOG.md says what is new, and what to do before you upgrade."
          gh release upload "$GITHUB_REF_NAME" bin/dist/*
