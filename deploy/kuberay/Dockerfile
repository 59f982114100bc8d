# The image of every pod: Ray with raycons. From the project's directory:
#   docker build -f deploy/kuberay/Dockerfile -t raycons:0.10.0 .
FROM rayproject/ray:2.61.0-py314
COPY --chown=ray:users . /tmp/raycons
RUN pip install --no-cache-dir -c /tmp/raycons/constraints.txt '/tmp/raycons[archive,metrics]' \
    && rm -rf /tmp/raycons
