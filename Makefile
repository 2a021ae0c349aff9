# Each target installs its prerequisites first (tools/setup), and may be interrupted and run again.

.PHONY: help setup demo demo-gitops test test-sim test-cluster test-extended release-shards mutants docs dist pages golden pictures bench clean

help:
	@echo "make demo    create a real cluster, rehearse and run its upgrade, print the report (FROM=1.37 TO=1.38)"
	@echo "make demo-gitops  upgrade dev and prod through pull requests, then roll back with a revert"
	@echo "make test    run the static checks, the unit and safety tests, and the golden upgrades"
	@echo "make test-sim  run the simulator and property tests"
	@echo "make test-cluster  run the tests with real software and clusters, and those of test-sim (needs root)"
	@echo "make test-extended SHARD=NAME  run one shard of the remaining tests, or list the shards"
	@echo "make release-shards  list the shards that a release requires and that have not passed on this source"
	@echo "make mutants  check that the tests detect a broken safety rule (ONLY=health for one suite or module)"
	@echo "make docs    build the documentation site in site/"
	@echo "make dist    build the wheel and the sdist in dist/"
	@echo "make pages   regenerate docs/reference/commands.md and the other generated pages"
	@echo "make golden  regenerate the expected output of simulated upgrades (tests/golden)"
	@echo "make pictures  regenerate the terminal recording and the web UI screenshots in docs/images"
	@echo "make bench   run every benchmark in bench/"
	@echo "make clean   remove caches and build output from this checkout"

setup:
	tools/setup

demo:
	tools/lab demo $(if $(FROM),--from $(FROM)) $(if $(TO),--to $(TO))

demo-gitops:
	tools/setup test sh -ec 'PYTHONPATH=$$PYTHONPATH:$$PWD/tests exec python tools/demo-gitops'

test:
	tools/setup python tools/check test

test-sim:
	tools/setup python tools/check sim

test-cluster:
	tools/setup test tools/check cluster

test-extended:
	@tools/setup python python tools/tiers.py $(SHARD)
	tools/setup extended tools/check $(SHARD)

release-shards:
	@tools/setup python python tools/shard_records.py

mutants:
	tools/setup python python tools/mutants.py $(ONLY)

docs:
	tools/setup python mkdocs build

dist:
	tools/setup python hatchling build --clean

pages:
	tools/setup python python tools/pages

golden:
	tools/setup python sh -ec 'PYTHONPATH=src:tests python -m support.sim.scenarios'

pictures:
	tools/setup python python tools/record_demo.py docs/images/demo.svg
	tools/setup test env PICTURES=docs/images python -m pytest -q tests/web/test_browser.py

bench:
	tools/setup test tools/setup run sh -ec 'for each in bench/[a-z]*.py; do echo "== $$each"; python "$$each"; done'

clean:
	rm -rf .pytest_cache .mypy_cache .ruff_cache .hypothesis .import_linter_cache dist site
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
