# Builds the packages of a tag, and drafts a release with them. Publishing to npm and crates.io cannot be undone, so it waits
# for the environment `release`. Give that environment required reviewers and the secrets NPM_TOKEN and CARGO_REGISTRY_TOKEN.
name: release

on:
  push:
    tags: ["v*"]

permissions: {}

concurrency: release-${{ github.ref }}

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  build:
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    permissions:
      contents: read
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag is the version of the workspace
        run: |
          version=$(sed -n '/^\[workspace\.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version."
            exit 1
          fi
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Install the compilers
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends musl-tools
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component rust-src \
            --target "$ARCH-unknown-linux-musl" --target wasm32-unknown-unknown
      - run: cargo xtask dist
      - name: Install the npm packages, and run their program
        run: |
          version=${GITHUB_REF_NAME#v}
          packages=$PWD/target/packages
          cd "$(mktemp -d)"
          npm init --yes
          npm install "$packages/skerry-$version.tgz" "$packages/skerry-edge-$version.tgz" "$packages"/skerry-linux-*-"$version.tgz"
          [[ $(npx skerry --version) == *"$version"* ]]
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          if-no-files-found: error
          path: |
            target/packages/*.tar.gz
            target/packages/*.tgz
            target/packages/*.crate
            target/packages/*.debug
            target/packages/SHA256SUMS

  # The library needs the glibc of its builder, so this job has an older system.
  libraries:
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-22.04 }
          - { arch: aarch64, runner: ubuntu-22.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    permissions:
      contents: read
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v2
      - name: Build the wheel and the jar
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
          sudo env "PATH=$PATH" .ci/kotlin install
          replicas/python/build
          replicas/kotlin/build
          mkdir packages
          cp replicas/python/dist/*.{whl,debug} packages
          cp replicas/kotlin/dist/skerry.jar "packages/skerry-${GITHUB_REF_NAME#v}-linux-$ARCH.jar"
      - uses: actions/upload-artifact@v4
        with:
          name: libraries-${{ matrix.arch }}
          if-no-files-found: error
          path: packages

  # Nothing tests this archive, so it stays an artifact of the run, and is no part of the release.
  android:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo env "PATH=$PATH" .ci/kotlin install
      - run: replicas/kotlin/android "packages/skerry-${GITHUB_REF_NAME#v}.aar"
      - uses: actions/upload-artifact@v4
        with:
          name: android
          if-no-files-found: error
          path: packages

  draft:
    needs: [build, libraries]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
      - name: Gather the packages
        run: |
          version=${GITHUB_REF_NAME#v}
          for arch in x86_64 aarch64; do
            (cd "$arch" && sha256sum --check SHA256SUMS)
          done
          # The files that do not depend on the architecture come from x86-64.
          mkdir packages
          cp x86_64/*.{tar.gz,tgz,crate,debug} aarch64/*.debug packages
          cp "aarch64/skerry-$version-aarch64-linux.tar.gz" "aarch64/skerry-linux-arm64-$version.tgz" packages
          cp libraries-*/* packages
          cd packages
          sha256sum -- *.tar.gz *.tgz *.crate *.whl *.jar *.debug > SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: packages
          overwrite: true
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          options=(--draft --verify-tag --title "Skerry ${GITHUB_REF_NAME#v}" --notes "CHANGELOG.md lists the changes.")
          [[ $GITHUB_REF_NAME != *-* ]] || options+=(--prerelease)
          gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" "${options[@]}"
          gh release upload "$GITHUB_REF_NAME" --clobber packages/*

  npm:
    needs: draft
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: packages
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Publish to npm
        env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          sha256sum --check SHA256SUMS
          version=${GITHUB_REF_NAME#v}
          if [[ $version == *-* ]]; then tag=next; else tag=latest; fi
          registry=$(npm config get registry)
          echo "${registry#https:}:_authToken=\${NPM_TOKEN}" > ~/.npmrc
          # An expired token would otherwise look like a missing package.
          npm whoami
          # The launcher comes last, because it depends on the platform packages. A repeated job skips published packages.
          for name in @skerry/linux-x64 @skerry/linux-arm64 @skerry/edge skerry; do
            [ "$(npm view "$name@$version" version 2> /dev/null)" != "$version" ] || continue
            npm publish "./${name/#@skerry\//skerry-}-$version.tgz" --access public --tag "$tag"
          done

  crates:
    needs: npm
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    environment: release
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Publish to crates.io
        # The build has verified the crates. Published versions are skipped: an unchanged SDK, and those of an earlier try.
        # crates.io takes only a few new names at once, and then one in ten minutes.
        run: |
          crates=$(cargo metadata --no-deps --format-version 1 | jq --raw-output '.packages[] | select(.publish != []) | .name + "@" + .version')
          for _ in {1..30}; do
            left=()
            for crate in $crates; do
              cargo info --registry crates-io "$crate" > /dev/null 2>&1 || left+=(--package "${crate%@*}")
            done
            if ((${#left[@]} == 0)) || cargo publish --locked --no-verify "${left[@]}" 2>&1 | tee "$RUNNER_TEMP/publish.log"; then
              exit 0
            fi
            grep --quiet 'status 429' "$RUNNER_TEMP/publish.log" || exit 1
            sleep 610
          done
          exit 1
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
