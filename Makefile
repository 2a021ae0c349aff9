# Each target installs its prerequisites first (tools/setup), and may be interrupted and run again.

.PHONY: help setup demo demo-gitops test test-faults test-full fast docs dist pages golden pictures bench clean

help:
	@echo "make demo    create a real cluster, rehearse and run its upgrade, print the report (FROM=1.36 TO=1.37)"
	@echo "make demo-gitops  upgrade dev and prod through pull requests, then roll back with a revert"
	@echo "make test    install the prerequisites and run the tests (needs root on Debian or Ubuntu)"
	@echo "make test-faults  run the fault injection suites on real clusters"
	@echo "make test-full    run every test, including all lab suites"
	@echo "make fast    lint, types, layers, ShellCheck, unit and simulator tests (no root)"
	@echo "make docs    build the documentation site in site/"
	@echo "make dist    build the wheel and the sdist in dist/"
	@echo "make pages   regenerate docs/reference/commands.md, the completion scripts and other generated files"
	@echo "make golden  regenerate the expected output of simulated upgrades (tests/golden)"
	@echo "make pictures  regenerate the terminal recording and the web UI screenshots in docs/images"
	@echo "make bench   run every benchmark in bench/"
	@echo "make clean   remove caches and build output from this checkout"

setup:
	tools/setup

demo:
	tools/lab demo $(if $(FROM),--from $(FROM)) $(if $(TO),--to $(TO))

demo-gitops:
	tools/setup run sh -ec 'PYTHONPATH=$$PYTHONPATH:bench exec python tools/demo-gitops'

test:
	tools/setup test tools/check test

test-faults:
	tools/setup test tools/check faults

test-full:
	tools/setup full tools/check full

fast:
	tools/setup python tools/check fast

docs:
	tools/setup python mkdocs build

dist:
	tools/setup python hatchling build --clean

pages:
	tools/setup python python tools/pages

golden:
	tools/setup python sh -ec 'PAWL_DATA=/nonexistent PYTHONPATH=src:tests python -m support.sim.scenarios'

pictures:
	tools/setup python python tools/record_demo.py docs/images/demo.svg
	tools/setup test env PICTURES=docs/images python -m pytest -q tests/web/test_browser.py

bench:
	tools/setup run sh -ec 'for each in bench/[a-z]*.py; do echo "== $$each"; python "$$each"; done'

clean:
	rm -rf .pytest_cache .mypy_cache .ruff_cache .hypothesis .import_linter_cache dist site
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
