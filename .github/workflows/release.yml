# Builds and checks every package of a release. It publishes nothing: the packages are this run's
# artifact.
name: release

on:
  push:
    tags: ['v*']
  workflow_dispatch:

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    # Debian has Chromium as an ordinary package, which the check of the first application needs.
    container: rust:1.100-bookworm
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - name: Install Python
        run: apt-get update && apt-get install -y python3-venv
      - name: Build the packages for x86-64 and arm64, install them and run them
        run: make dist-check
      - name: Check that the host compiles for macOS
        run: make macos-check
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          if-no-files-found: error
          path: |
            target/dist/*.tar.gz
            target/dist/*.deb
            target/dist/*.whl
            target/dist/npm/*.tgz
