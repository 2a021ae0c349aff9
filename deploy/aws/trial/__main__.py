import sys

from deploy.aws.trial.command import main

sys.exit(main(sys.argv[1:]))
