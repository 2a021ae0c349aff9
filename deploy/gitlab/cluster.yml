# .gitlab-ci.yml, or included by it: clusters upgraded by merge request (docs/how-to/gitops.md).
#
# Each environment is a folder below envs/ and has its own runner. Anyone who can run a job on a runner has
# root access to that environment's machines. In the project's settings:
#   - Protect `main`, and prevent approval by a merge request's author.
#   - Protect the environment `prod` with approvals, and do not let the pipeline's triggerer approve.
#   - Under CI/CD > Variables, set "Minimum role to use pipeline variables" to Maintainer. The plan job needs
#     the variable PLAN, and new namespaces on GitLab.com allow nobody to set one.
#   - Tag the runners `pawl-dev` and `pawl-prod`, mark them as protected, disable untagged jobs, and give each
#     the keys of its environment only.
.environments:
  tags: [pawl-$ENV]
  variables:
    GIT_DEPTH: "0"
    GIT_CLEAN_FLAGS: -ffdx --exclude=**/.terraform/*/ # an earlier apply may still be running

# This job runs a merge request's pawl.yaml and Terraform code with access to the machines' keys. A
# maintainer must review the commit first, and then select Run pipeline on `main` with PLAN=COMMIT.
cluster plan:
  extends: .environments
  parallel:
    matrix:
      - ENV: [dev, prod]
  rules:
    - if: $PLAN && $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  script:
    # Require the full hash of the reviewed commit, because a branch can move.
    - git rev-parse --verify --quiet "$PLAN^{commit}" | grep --quiet --line-regexp --fixed-strings -e "$PLAN"
    - git checkout --quiet --detach "$PLAN"
    - pawl gitops plan "envs/$ENV" | tee "plan-$ENV.md"
  artifacts:
    when: always
    paths: ["plan-*.md"]

.apply:
  extends: .environments
  rules:
    - if: $PLAN
      when: never
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
      changes: ["envs/**/*", "modules/**/*"] # list all inputs of the environments
  environment: $ENV
  resource_group: cluster-$ENV # one job at a time for each environment
  interruptible: false
  timeout: 12h
  script:
    - pawl gitops apply "envs/$ENV" --branch "$CI_DEFAULT_BRANCH" # if the job is killed, retry it to resume
  after_script:
    - pawl report --config "envs/$ENV/pawl.yaml" > "report-$ENV.md" || true
  artifacts:
    when: always
    paths: ["report-*.md"]

cluster apply dev:
  extends: .apply
  variables: {ENV: dev}

cluster apply prod: # runs after dev has succeeded and the deployment is approved
  extends: .apply
  needs: [cluster apply dev]
  variables: {ENV: prod}
