"""`python -m raycons` runs `raycons`, even if the command is not installed, as in a Ray job."""

import sys

from raycons.lab.bench.suite import bare_hosts

if bare_hosts.in_bare_job():
    sys.exit(bare_hosts.resubmit(sys.argv[1:]))

from raycons.cli.main import main  # needs packages that a Ray job may lack

main()
