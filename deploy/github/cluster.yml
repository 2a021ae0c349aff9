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
  pull_request_target: # with this file as it is on `main`, not as the pull request has it
    paths: ["envs/**", "modules/**"] # all that environments are made from: what starts no job is applied by the next
  push:
    branches: [main]
    paths: ["envs/**", "modules/**"]
permissions:
  contents: read
jobs:
  plan:
    # It runs the pawl.yaml and the Terraform of the pull request beside the keys of the machines. So never
    # for a fork, and only once a reviewer of this environment has read that commit.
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
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
        with:
          ref: ${{ github.event.pull_request.head.sha }} # what was reviewed, whatever was pushed since
          fetch-depth: 0
          persist-credentials: false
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
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
        with:
          fetch-depth: 0
          persist-credentials: false
          clean: false
      # What an earlier job has left, such as an override.tf, Terraform would read too. Its modules and
      # providers stay, for an apply that has outlived its job. So `state`, `backup.directory` and keys must
      # lie outside of the checkout.
      - run: git clean --quiet -ffdx --exclude='**/.terraform/*/'
      # A job that is started again or approved late gets `main` as it was then. pawl must see it as it
      # is now, to refuse what a newer merge has replaced.
      - run: |
          # shellcheck disable=SC2016 # git expands $TOKEN, so it is not in the process list
          helper='!f() { echo username=x-access-token; echo "password=$TOKEN"; }; f'
          git -c credential.helper= -c "credential.helper=$helper" fetch --quiet origin +refs/heads/main:refs/remotes/origin/main
        env:
          TOKEN: ${{ github.token }} # for this step only: Terraform must not find it in .git/config
      - run: pawl gitops apply "envs/$ENV" --branch main # killed? Start the job again: it goes on where it was
        env:
          ENV: ${{ matrix.env }}
      - if: always()
        run: pawl report --config "envs/$ENV/pawl.yaml" >> "$GITHUB_STEP_SUMMARY" || true
        env:
          ENV: ${{ matrix.env }}
