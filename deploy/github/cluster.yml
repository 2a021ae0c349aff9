# .github/workflows/cluster.yml: clusters upgraded by pull request (docs/how-to/gitops.md).
#
# Each environment is a folder below envs/ and has its own self-hosted runner. Anyone who can run a job on
# a runner has root access to that environment's machines. Before you merge this file:
#   - Protect `main`, and dismiss stale approvals when new commits are pushed.
#   - Create the environments `plan-dev`, `plan-prod` and `prod` with required reviewers, and enable
#     "Prevent self-review" on each. GitHub creates a missing environment without any protection.
#   - Create the runner groups `pawl-dev` and `pawl-prod`, and restrict both to the workflow
#     OWNER/REPO/.github/workflows/cluster.yml@refs/heads/main. Give each runner the label of its group,
#     and the keys of that environment only.
name: cluster
on:
  pull_request_target: # runs this file from `main`, not from the pull request
    paths: ["envs/**", "modules/**"] # list all inputs; other changes are only applied by the next job
  push:
    branches: [main]
    paths: ["envs/**", "modules/**"]
permissions:
  contents: read
jobs:
  plan:
    # This job runs the pull request's pawl.yaml and Terraform code with access to the machines'
    # keys. It never runs for forks, and a reviewer of the environment must approve the commit
    # first.
    environment: plan-${{ matrix.env }}
    if: github.event_name == 'pull_request_target' && github.event.pull_request.head.repo.full_name == github.repository
    runs-on:
      group: pawl-${{ matrix.env }}
      labels: pawl-${{ matrix.env }}
    permissions:
      contents: read
      pull-requests: write
    strategy:
      fail-fast: false
      matrix:
        env: [dev, prod]
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          ref: ${{ github.event.pull_request.head.sha }} # the reviewed commit, even if the branch has moved
          fetch-depth: 0
          persist-credentials: false
          clean: false
      # The apply job uses the same directory, so clean it in the same way.
      - run: git clean --quiet -ffdx --exclude='**/.terraform/*/'
      - id: plan
        run: pawl gitops plan "envs/$ENV" > plan.md
        env:
          ENV: ${{ matrix.env }}
      - if: always()
        run: cat plan.md >> "$GITHUB_STEP_SUMMARY" && gh pr comment "$NUMBER" --body-file plan.md
        env:
          GH_TOKEN: ${{ github.token }}
          NUMBER: ${{ github.event.pull_request.number }}
  apply:
    if: github.event_name == 'push'
    runs-on:
      group: pawl-${{ matrix.env }}
      labels: pawl-${{ matrix.env }}
    strategy:
      max-parallel: 1 # dev first; prod waits for its reviewers
      matrix:
        env: [dev, prod]
    environment: ${{ matrix.env }}
    concurrency:
      group: cluster-${{ matrix.env }}
      cancel-in-progress: false
    timeout-minutes: 720
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          fetch-depth: 0
          persist-credentials: false
          clean: false
      # Delete files from earlier jobs, because Terraform would read files such as override.tf.
      # Modules and providers are kept, because an earlier apply may still be running. Store
      # `state`, `backup.directory` and the keys outside of the checkout.
      - run: git clean --quiet -ffdx --exclude='**/.terraform/*/'
      # A job that is rerun or approved late checks out an old commit. pawl needs the current `main`
      # to reject a commit that a newer merge has superseded.
      - run: |
          # shellcheck disable=SC2016 # git expands $TOKEN, so it is not in the process list
          helper='!f() { echo username=x-access-token; echo "password=$TOKEN"; }; f'
          git -c credential.helper= -c "credential.helper=$helper" fetch --quiet origin +refs/heads/main:refs/remotes/origin/main
        env:
          TOKEN: ${{ github.token }} # for this step only: Terraform must not find it in .git/config
      - run: pawl gitops apply "envs/$ENV" --branch main # if the job is killed, rerun it to resume
        env:
          ENV: ${{ matrix.env }}
      - if: always()
        run: pawl report --config "envs/$ENV/pawl.yaml" >> "$GITHUB_STEP_SUMMARY" || true
        env:
          ENV: ${{ matrix.env }}
