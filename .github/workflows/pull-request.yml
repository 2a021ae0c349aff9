# Runs `make test`, `make test-sim`, the conformance and security tests, `make demo`, and the tests
# of the workstation's code on macOS.
name: pull request
on:
  pull_request:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version-file: .python-version
      - run: make test test-sim
  adapters:
    name: conformance and security tests
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version-file: .python-version
      - run: sudo rm -rf /usr/local/lib/android # a runner guarantees only 14 GB of disk space
      - run: sudo PAWL_PYTHON="$(command -v python)" tools/setup test tools/check conformance
  demo:
    # This job has never run. Once it passes, remove the label here and in docs/project/lab.md.
    name: make demo (untested)
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version-file: .python-version
      - run: sudo rm -rf /usr/local/lib/android # a runner guarantees only 14 GB of disk space
      - run: sudo PAWL_PYTHON="$(command -v python)" make demo
  macos:
    runs-on: macos-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version-file: .python-version
      - run: python -m pip install '.[web]' hypothesis pytest pytest-timeout
      - run: sudo ifconfig lo0 alias 127.0.0.2 # the fake API server's second address
      - run: >-
          python -m pytest --timeout 600
          tests/unit/core/adapters/test_macos.py
          tests/unit/core/adapters/test_kubeconfig.py
          tests/unit/core/verify/test_prober_lifecycle.py
          tests/conformance/core/adapters/kube/test_kubeconfig_fields.py
          tests/sim/test_demo.py
