# Builds the downloads for a tag vX.Y.Z, and attaches them to a draft release. See "Release" in CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # The packaging scripts need Debian, and root to install their tools.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check the tag, and take its notes from the changelog
        run: |
          source packaging/common.sh
          [ "$GITHUB_REF_NAME" = "v$version" ] || fail "the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version"
          mkdir -p "$dist"
          awk -v entry="[$version]" '/^## / { found = $2 == entry; next } found' CHANGELOG.md >"$dist/notes.md"
          [ -s "$dist/notes.md" ] || fail "CHANGELOG.md has no entry for $version"
      - name: Build the wheel
        run: |
          source packaging/common.sh
          use_time_of_commit
          need_python pip
          python3 -m pip wheel --no-deps --wheel-dir "$dist" packaging/python
          [ -e "$dist/ferrolite-$version-py3-none-any.whl" ] || fail "pyproject.toml does not have version $version"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: rustup target add aarch64-unknown-linux-gnu armv7-unknown-linux-gnueabihf
      - name: Build the Debian packages, the archives and the npm package
        run: packaging/build.sh
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  attach:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: target/dist
      - run: sudo apt-get update && sudo apt-get install -y podman qemu-user-static
      - name: Build the images
        run: |
          source packaging/common.sh
          # Artifacts do not keep file modes.
          chmod +x "$dist"/image/*/bin/ferrolite
          # Under its full name, Docker loads the image as plain `ferrolite`. Nothing is pushed.
          image=docker.io/library/ferrolite:$version
          for arch in amd64 arm64 armhf; do
            platform=linux/${arch/armhf/arm/v7}
            podman build --format docker --network host --platform "$platform" -t "$image" \
              --ignorefile packaging/container/Dockerfile.dockerignore -f packaging/container/Dockerfile .
            podman run --rm --no-healthcheck --pull=never --network none "$image" ferrolite -version
            podman save "$image" | gzip -n >"$dist/ferrolite-$version-image-$arch.tar.gz"
          done
      - name: Write the checksums
        run: cd target/dist && sha256sum ferrolite[-_]* >SHA256SUMS
      - name: Draft the release
        run: |
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Ferrolite ${GITHUB_REF_NAME#v}" \
            --notes-file target/dist/notes.md target/dist/ferrolite[-_]* target/dist/SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
