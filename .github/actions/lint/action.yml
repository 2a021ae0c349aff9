name: pawl lint
description: Find removed Kubernetes APIs and fields in manifests before you upgrade.
inputs:
  kube-version:
    description: Target Kubernetes minor version, such as 1.37.
    required: true
  paths:
    description: Files and directories, separated by spaces.
    default: "."
  exclude:
    description: Shell patterns of paths to exclude, such as test/*, separated by spaces.
    default: ""
  fail-on:
    description: The findings that fail the job, either blockers or warnings (stricter).
    default: blockers
outputs:
  sarif:
    description: Path of the SARIF report, for upload-sarif.
    value: ${{ steps.lint.outputs.sarif }}
runs:
  using: composite
  steps:
    - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
      with:
        python-version: "3.15"
    - shell: bash
      run: | # -I prevents Python from importing untrusted files in the checkout, such as pip.py
        python -I -m pip install --quiet "$GITHUB_ACTION_PATH/../../.."
    - id: lint
      shell: bash
      env:
        KUBE_VERSION: ${{ inputs.kube-version }}
        PATHS: ${{ inputs.paths }}
        EXCLUDE: ${{ inputs.exclude }}
        FAIL_ON: ${{ inputs.fail-on }}
      run: |
        echo "sarif=$RUNNER_TEMP/pawl.sarif" >> "$GITHUB_OUTPUT"
        read -ra paths <<< "$PATHS"
        read -ra patterns <<< "$EXCLUDE"
        for pattern in "${patterns[@]}"; do paths+=(--exclude "$pattern"); done
        pawl lint --kube-version "$KUBE_VERSION" -o sarif "${paths[@]}" > "$RUNNER_TEMP/pawl.sarif" || true
        pawl lint --kube-version "$KUBE_VERSION" -o markdown "${paths[@]}" >> "$GITHUB_STEP_SUMMARY" || true
        pawl lint --kube-version "$KUBE_VERSION" --fail-on "$FAIL_ON" "${paths[@]}"
