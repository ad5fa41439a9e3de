# Builds the archives of a tag like v0.1.0, and attaches them to a draft release. The signing key stays with its owner, who signs
# manifest.json before publishing the draft: see docs/guides/updates.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        # The oldest system, because a binary needs at least the glibc with which it was built.
        runner: [ubuntu-22.04, ubuntu-22.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - run: infra/release
      - name: Check that the archive has the version of the tag, and run its demo
        run: |
          tar -xzf release/pop-"${GITHUB_REF_NAME#v}"-*.tar.gz -C "$RUNNER_TEMP" --strip-components=1
          "$RUNNER_TEMP/pop" demo --size 64MiB
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: release/*.tar.gz
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-22.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          path: release
          merge-multiple: true
      - name: Write the checksums and the manifest of all archives
        run: |
          tar -xzf release/pop-*-x86_64-linux.tar.gz -C "$RUNNER_TEMP" --strip-components=1
          infra/release "$RUNNER_TEMP/pop"
      - run: gh release create "$GITHUB_REF_NAME" release/* --draft --verify-tag --notes "See CHANGELOG.md in the archives."
        env:
          GH_TOKEN: ${{ github.token }}
