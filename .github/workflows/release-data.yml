# Regenerates the release data and proposes it in a pull request (docs/how-to/release-data.md).
# The repository must allow GitHub Actions to create pull requests.
name: release-data
on:
  schedule:
    - cron: "17 5 * * *"
  workflow_dispatch:
permissions:
  contents: read
concurrency: release-data
jobs:
  update:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: write
      pull-requests: write
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version-file: .python-version
      - run: tools/setup python python -m tools.release_data update | tee -a "$GITHUB_STEP_SUMMARY"
        shell: bash # enables pipefail
      - name: Open or update the pull request
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          if git diff --quiet; then exit 0; fi
          git switch -C release-data
          git -c user.name='github-actions[bot]' \
            -c user.email='github-actions[bot]@users.noreply.github.com' \
            commit -am 'Update the release data'
          gh auth setup-git
          git push --force origin release-data
          if [ -z "$(gh pr list --head release-data --json number --jq '.[].number')" ]; then
            gh pr create --head release-data --title 'Update the release data' \
              --body 'Follow the review checklist in docs/how-to/release-data.md before you merge.'
          fi
