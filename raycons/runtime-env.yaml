# What a Ray job needs beside raycons itself on machines that have nothing but Ray.
# See lab/bench/suite/bare_hosts.py.
# `raycons runtime-env` prints it with raycons, for other jobs that use raycons.

pip: # the project's dependencies, but for what Ray brings
  - caio>=0.12.10; sys_platform == 'linux'
  - cloudpickle>=3.1.2
  - cronsim>=2.7
  - h11>=0.16
  - hpack>=4.0
  - msgpack>=1.1.2 # Ray brings it, but accepts older ones
  - msgspec>=0.23
  - numpy>=2.3.2
  - platformdirs>=4.0
  - protobuf>=5.29.1 # Ray brings it, but accepts older ones
  - psutil>=7.1
  - rich>=13.7
  - rocksdict>=0.3.28
  - sortedcontainers>=2.4
  - tzdata>=2024.1
  - uvloop>=0.23

env_vars:
  # A job that is stopped removes the clusters that it has made: it is interrupted, and has time.
  RAY_JOB_STOP_SIGNAL: SIGINT
  RAY_JOB_STOP_WAIT_TIME_S: "300"
