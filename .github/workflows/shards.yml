# Runs this week's shards (tools/tiers.py), and proposes their records in a pull request.
# The repository must allow GitHub Actions to create pull requests.
# This workflow has never run. Once it passes, remove that statement from tools/support_matrix.py.
name: shards
on:
  schedule:
    - cron: "23 2 * * 3"
  workflow_dispatch:
permissions:
  contents: read
concurrency: shards
jobs:
  select:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    outputs:
      shards: ${{ steps.select.outputs.shards }}
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version-file: .python-version
      - id: select
        run: |
          shards=$(tools/setup python python tools/tiers.py --this-week)
          echo "shards=$shards" >>"$GITHUB_OUTPUT"
  run:
    needs: select
    runs-on: ubuntu-latest
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.select.outputs.shards) }}
    env:
      SHARD: ${{ matrix.shard }}
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
        with:
          init-shell: none
          generate-run-shell: false
      - run: sudo install "$(command -v micromamba)" /usr/local/bin # sudo resets PATH
      - run: sudo rm -rf /usr/local/lib/android # a runner guarantees only 14 GB of disk space
      - run: rm -f "tests/lab/results/$SHARD.json" # never upload the previous record
      - run: sudo PAWL_PYTHON="$(command -v python)" make test-extended SHARD="$SHARD"
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: ${{ matrix.shard }}
          path: tests/lab/results/${{ matrix.shard }}.json
          if-no-files-found: error
  propose:
    needs: run
    if: ${{ !cancelled() }} # keep the records of the shards that passed
    runs-on: ubuntu-latest
    timeout-minutes: 15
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
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          path: tests/lab/results
          merge-multiple: true
      - run: make pages
      - name: Open the pull request
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          git add tests/lab/results README.md docs/reference/support.md
          if git diff --cached --quiet; then exit 0; fi
          branch=shards-$GITHUB_RUN_ID-$GITHUB_RUN_ATTEMPT
          git switch -c "$branch"
          git -c user.name='github-actions[bot]' \
            -c user.email='github-actions[bot]@users.noreply.github.com' \
            commit -m 'Record the scheduled shards'
          gh auth setup-git
          git push origin "$branch"
          gh pr create --head "$branch" --title 'Record the scheduled shards' \
            --body "Failed shards are listed in $GITHUB_SERVER_URL/$GITHUB_REPOSITORY/actions/runs/$GITHUB_RUN_ID."
