# Each target sets up what it needs first (tools/setup), and may be interrupted and run again.

.PHONY: help setup demo demo-gitops test test-faults test-full fast pages golden pictures bench clean

help:
	@echo "make demo    create a real cluster, upgrade it under load, print the report (FROM=1.36 TO=1.37)"
	@echo "make demo-gitops  a pull request rolls dev, then prod, and a revert takes it back"
	@echo "make test    set up all that is needed and pass the tests (root, Debian or Ubuntu)"
	@echo "make test-faults  run the fault injection suites on real clusters"
	@echo "make test-full    run every test, including all lab suites"
	@echo "make fast    lint, types, layers, ShellCheck, unit and simulator tests (no root)"
	@echo "make pages   write anew what is made from the code: docs/commands.md, completion scripts …"
	@echo "make golden  write anew what users read in simulated upgrades (tests/golden)"
	@echo "make pictures  take the pictures of the page in docs/images anew"
	@echo "make bench   run every measurement in bench/"
	@echo "make clean   remove what tools left in this checkout"

setup:
	tools/setup

demo:
	tools/setup demo python -m pawl demo $(if $(FROM),--from $(FROM)) $(if $(TO),--to $(TO))

demo-gitops:
	tools/setup run sh -ec 'PYTHONPATH=src:bench exec python tools/demo-gitops'

test:
	tools/setup test tools/check test

test-faults:
	tools/setup test tools/check faults

test-full:
	tools/setup full tools/check full

fast:
	tools/setup python tools/check fast

pages:
	tools/setup python python tools/pages

golden:
	tools/setup python sh -ec 'PAWL_DATA=/nonexistent PYTHONPATH=src:tests:tests/sim python -m stories'

pictures:
	tools/setup test env PICTURES=docs/images python -m pytest -q tests/web/test_browser.py

bench:
	tools/setup run sh -ec 'for each in bench/[a-z]*.py; do echo "== $$each"; python "$$each"; done'

clean:
	rm -rf .pytest_cache .mypy_cache .ruff_cache .hypothesis .import_linter_cache dist
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
