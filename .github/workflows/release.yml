# Builds the wheel and the sdist of a version tag and attaches them to a draft GitHub release.
# A maintainer reviews and publishes the draft (CONTRIBUTING.md). Nothing is uploaded to PyPI.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  release:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version-file: .python-version
      - name: Check that the tag matches the package version
        run: test "$GITHUB_REF_NAME" = "v$(tools/setup python hatchling version)"
      - run: make test test-sim
      - name: Install the wheel into a clean environment and run the demo
        run: tools/setup python python -m pytest -q tests/slow/test_distribution.py
      - run: make dist
      - name: Create the draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag \
            --title "pawl ${GITHUB_REF_NAME#v}" --notes-file CHANGELOG.md
