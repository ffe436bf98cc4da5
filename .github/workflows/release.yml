# Publishes a release when a tag such as v0.1.0 is pushed. A manual run only builds the packages.
# crates.io, PyPI and npm must list this workflow and the environment `release` as a trusted
# publisher. `bash .ci/long release image` runs the steps for the local Linux computer.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  verify:
    name: Verify the version and the crates
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@stable
      - name: Compare the tag with the manifests and the changelog
        if: github.ref_type == 'tag'
        run: |
          version=${GITHUB_REF_NAME#v}
          test "$(cargo pkgid -p interbot | sed 's/.*[#@]//')" = "$version"
          test "$(jq -r .version crates/interbot-cli/npm/package.json)" = "$version"
          grep -Ex "## $version \([0-9-]{10}\)" CHANGELOG.md
      - run: cargo publish --locked -p interbot -p interbot-os -p interbot-host -p interbot-iroh -p interbot-chat -p interbot-cli --dry-run

  package:
    name: Package for ${{ matrix.target }}
    runs-on: ${{ matrix.os }}
    # If macOS or Windows fails, the release goes ahead without that platform's packages.
    continue-on-error: ${{ !contains(matrix.target, '-linux-') }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { os: ubuntu-24.04, target: x86_64-unknown-linux-musl }
          - { os: ubuntu-24.04-arm, target: aarch64-unknown-linux-musl }
          - { os: ubuntu-24.04-arm, target: armv7-unknown-linux-musleabihf, emulator: qemu-arm }
          - { os: macos-15-intel, target: x86_64-apple-darwin }
          - { os: macos-15, target: aarch64-apple-darwin }
          - { os: windows-2025, target: x86_64-pc-windows-msvc }
    defaults:
      run:
        shell: bash
    env:
      TARGET: ${{ matrix.target }}
      CARGO_TARGET_X86_64_PC_WINDOWS_MSVC_RUSTFLAGS: -C target-feature=+crt-static
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@stable
        with:
          targets: ${{ matrix.target }}
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - if: endsWith(matrix.target, '-musl')
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends musl-tools linux-libc-dev
          echo "CC_${TARGET//-/_}=musl-gcc" >>"$GITHUB_ENV"
      - if: endsWith(matrix.target, '-musleabihf')
        run: |
          sudo dpkg --add-architecture armhf
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends gcc-arm-linux-gnueabihf musl-dev:armhf \
            linux-libc-dev:armhf qemu-user
          echo "CC_${TARGET//-/_}=arm-linux-musleabihf-gcc" >>"$GITHUB_ENV"
          echo CARGO_TARGET_ARMV7_UNKNOWN_LINUX_MUSLEABIHF_LINKER=arm-linux-gnueabihf-gcc >>"$GITHUB_ENV"
      - run: pip install -r crates/interbot-cli/python/requirements-dev.txt -r tests/system/requirements.txt
      - run: cargo install --locked cargo-about@0.9.3 --features cli
      - name: Point the packages' relative links at the repository
        run: |
          for package in crates/interbot-cli/{python,npm}; do
            base=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_SHA/$package
            sed "s|](\.\./|]($base/../|g" "$package/README.md" >README.tmp
            mv README.tmp "$package/README.md"
          done
      - name: Build the program with iroh, and package it
        run: bash .ci/package --target "$TARGET" dist
      - name: Run a Python, a Node.js and a Rust bot from the packages
        if: ${{ !matrix.emulator }}
        env:
          INTERBOT_PACKAGES: dist
          POLYGLOT_BOT_PROGRAM: target/${{ matrix.target }}/release/examples/polyglot_bot${{ runner.os == 'Windows' && '.exe' || '' }}
        run: |
          cargo build --locked --release --target "$TARGET" -p interbot-cli --example polyglot_bot
          python -m pytest tests/system/packages -m 'release or not release'
      - name: Run the program in an emulator, with a native bot
        if: matrix.emulator
        env:
          FOREIGN_COMMAND: ${{ matrix.emulator }} ${{ github.workspace }}/target/${{ matrix.target }}/release/interbot
        run: python -m pytest tests/system -m foreign
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: dist

  # Each registry has a job of its own, so that a failed upload can be repeated alone.
  crates:
    name: Publish to crates.io
    if: github.ref_type == 'tag'
    needs: [verify, package]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@stable
      - uses: rust-lang/crates-io-auth-action@v1
        id: auth
      - run: cargo publish --locked -p interbot -p interbot-os -p interbot-host -p interbot-iroh -p interbot-chat -p interbot-cli --no-verify
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.auth.outputs.token }}

  pypi:
    name: Publish to PyPI
    if: github.ref_type == 'tag'
    needs: [verify, package]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with: { path: dist, merge-multiple: true }
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: dist/wheels

  npm:
    name: Publish to npm
    if: github.ref_type == 'tag'
    needs: [verify, package]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
      # Every platform builds the same main package. Merging the artifacts would write it concurrently.
      - uses: actions/download-artifact@v8
        with: { path: dist, pattern: "*-*-*" }
      - name: Publish the binaries, then the package that depends on them
        run: |
          for package in ./dist/*/npm/interbot-[a-z]*.tgz ./dist/x86_64-unknown-linux-musl/npm/interbot-[0-9]*.tgz; do
            npm publish --access public "$package"
          done

  image:
    name: Publish the container image
    if: github.ref_type == 'tag'
    needs: [verify, package]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: { path: dist, pattern: "*-linux-musl", merge-multiple: true }
      - name: Unpack the binaries
        run: |
          mkdir -p context/{amd64,arm64}
          tar -C context/amd64 --strip-components 1 -xf dist/archives/*x86_64*.tar.gz
          tar -C context/arm64 --strip-components 1 -xf dist/archives/*aarch64*.tar.gz
      - uses: docker/setup-buildx-action@v4
      - uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - name: Build and push
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          docker buildx build --push --platform linux/amd64,linux/arm64 \
            --file crates/interbot-cli/Dockerfile \
            --tag "$image:${GITHUB_REF_NAME#v}" --tag "$image:latest" context

  github:
    name: Publish the binaries
    if: github.ref_type == 'tag'
    needs: [verify, package]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with: { path: dist, pattern: "*-*-*", merge-multiple: true }
      - working-directory: dist/archives
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sha256sum -- *.tar.gz >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --generate-notes ./*
