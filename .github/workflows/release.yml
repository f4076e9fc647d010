# Publishes a release when a tag such as v0.3.0 is pushed. node/packaging/README.md describes the steps.
name: release

on:
  push:
    # Each release becomes `latest`, also for apt, so a tag such as v0.3.0-rc1 publishes nothing.
    tags: ["v*", "!v*-*"]

permissions: {}

jobs:
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compile the small client, and start it
        run: |
          node/packaging/client/compile macos-amd64
          node/packaging/client/compile macos-arm64
          target/client/starling-macos-arm64 version
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: target/client/starling-macos-*
          if-no-files-found: error

  build:
    needs: macos
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    permissions:
      contents: read
    # buildah and the tests need the privileges to make namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The test of the upgrade reads the former release's guides.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/download-artifact@v5
        with:
          name: macos
          path: target/macos
      - name: Import the signing key
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: gpg --batch --import <<<"$SIGNING_KEY"
      - name: Check the tag, build, test and sign
        env:
          FINGERPRINT: ${{ vars.SIGNING_FINGERPRINT }}
          DEBEMAIL: ${{ vars.DEBEMAIL }}
          FORMER: 0.4.0
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          node/packaging/release --tag "$GITHUB_REF_NAME" --image "ghcr.io/${GITHUB_REPOSITORY,,}" --out target/packages/release \
            --clients target/macos \
            --former "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/v$FORMER/starling-$FORMER-linux-amd64.tar.gz" \
            --sign "$FINGERPRINT" --url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/latest/download"
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/packages/release
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - name: Push both images under one name, and the chart
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          buildah manifest create starling
          for image in ./*.oci.tar; do buildah manifest add starling "oci-archive:$image"; done
          for tag in "${GITHUB_REF_NAME#v}" latest; do buildah manifest push --all starling "docker://ghcr.io/${GITHUB_REPOSITORY,,}:$tag"; done
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push ./starling-chart-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - name: Create the release
        run: |
          gh release create "$GITHUB_REF_NAME" ./* --verify-tag --title "Starling ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
