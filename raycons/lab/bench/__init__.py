"""Benchmarks: throughput and latency, failover times, and a physical bound to compare with.

All times are measured at a client, with a monotonic clock. Each report includes its conditions:
clients, replicas, storage and transport.

keys/           writes, reads and watches
availability/   failovers, elections and partitions
coordination/   locks and rate limits
work/           maps, queues, durable actors, and the start of a program
files/          `map_batches` compared with Ray Data
databases/      transactions over databases
archive/        what an archive costs, with a real S3 server
dashboard       the dashboard in a large cluster
measures        defines throughput, latency, messages per commit and the phases of a failover
harness/        temporary clusters and load generators
options         the options of all benchmarks
runs            runs the cases of a single command with the suite's runner
suite/          many benchmarks in alternating rounds, also as a Ray job
demo/           `raycons demo`
"""
