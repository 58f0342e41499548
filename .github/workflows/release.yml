# Publishes a tag. Every name comes from the repository that runs it, and Sigstore signs with this workflow's identity.
# The digest of the image is in image.txt. To verify the files:
#
#   cosign verify-blob checksums.txt --bundle checksums.txt.sigstore.json \
#     --certificate-identity https://github.com/OWNER/REPOSITORY/.github/workflows/release.yml@refs/tags/v1.2.3 \
#     --certificate-oidc-issuer https://token.actions.githubusercontent.com
#   sha256sum --check --ignore-missing checksums.txt
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  publish:
    needs: ci
    runs-on: ubuntu-latest
    timeout-minutes: 90
    permissions:
      contents: write
      packages: write
      id-token: write
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - uses: sigstore/cosign-installer@v4.1.2
      - run: make dist image VERSION="$GITHUB_REF_NAME"

      - name: Push and sign the image
        env:
          TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,} version=${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          skopeo copy --all --preserve-digests --digestfile bin/digest \
            oci-archive:bin/outbox-relay-image.tar "docker://$image:${version//+/_}"
          echo "$image@$(cat bin/digest)" >dist/image.txt
          cosign sign --yes "$(cat dist/image.txt)"

      - name: Package the chart for that image
        run: |
          version=${GITHUB_REF_NAME#v}
          cp -rL deploy/helm/outbox-relay bin/chart
          sed -i "s|^  repository: .*|  repository: ghcr.io/${GITHUB_REPOSITORY,,}|" bin/chart/values.yaml
          helm package bin/chart --version "$version" --app-version "${version//+/_}" --destination dist

      - name: Sign the checksums and publish
        working-directory: dist
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum image.txt outbox-relay-*.tgz >>checksums.txt
          cosign sign-blob --yes --bundle checksums.txt.sigstore.json checksums.txt
          mapfile -t files < <(awk '{ print $2 }' checksums.txt)
          [[ $GITHUB_REF_NAME == *-* ]] && prerelease=true || prerelease=false
          gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$prerelease" --title "$GITHUB_REF_NAME" \
            --notes "Built with $(go env GOVERSION). Read the upgrade steps in CHANGELOG.md first." \
            "${files[@]}" checksums.txt checksums.txt.sigstore.json
