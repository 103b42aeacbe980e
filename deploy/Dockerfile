# Build from the repository's root. See docs/guides/kubernetes.md.
#
#   docker build -f deploy/Dockerfile -t ringrift .
#   docker build -f deploy/Dockerfile -t ringrift:cuda --build-arg TORCH=cu132 .

# Any image with Python 3.14 and its venv module. PyTorch's CUDA builds bring their own
# CUDA libraries, and the container runtime provides the driver.
ARG BASE=docker.io/library/python:3.14-slim-trixie
FROM $BASE

# The PyTorch build: cpu, cu132, cu129 or cu126. docs/guides/gpu.md lists their drivers and GPUs.
ARG TORCH=cpu
# pip reads these, to install from a mirror or from a directory of wheels.
ARG TORCH_INDEX_URL=https://download.pytorch.org/whl/$TORCH
ARG PIP_INDEX_URL
ARG PIP_NO_INDEX
ARG PIP_FIND_LINKS
ARG PIP_NO_CACHE_DIR=1
ARG PIP_DISABLE_PIP_VERSION_CHECK=1

RUN useradd --uid 10001 --user-group --home-dir /data --no-create-home ringrift \
    && install -d -o ringrift -g ringrift /data \
    && python3 -m venv /opt/ringrift
ENV PATH=/opt/ringrift/bin:$PATH

# The dependencies have their own layer, which changes only with these two files.
WORKDIR /usr/src/ringrift
COPY pyproject.toml constraints.txt ./
RUN python -c 'import tomllib; print(*tomllib.load(open("pyproject.toml", "rb"))["project"]["dependencies"], sep="\n")' > requirements.txt \
    && pip install --no-deps --index-url "$TORCH_INDEX_URL" -c constraints.txt torch \
    && pip install -c constraints.txt -r requirements.txt

# Precompiled kernels save each new container two minutes, if its CPU has the builder's features.
COPY LICENSE README.md hatch_build.py ./
COPY profiles profiles
COPY ringrift ringrift
ARG COMMIT
RUN if [ -n "$COMMIT" ]; then echo "$COMMIT" > ringrift/COMMIT; fi \
    && XDG_CACHE_HOME=/tmp/cache python -B -m ringrift.train.runner.precompile \
    && XDG_CACHE_HOME=/tmp/cache python -B -m ringrift.serve.precompile \
    && find /tmp/cache -name '*lock' -delete \
    && RINGRIFT_COMPILED=/tmp/cache/ringrift/numba pip install --no-deps . \
    && chmod -R a+rX /opt/ringrift/lib/*/site-packages/ringrift \
    && rm -r /tmp/cache

# With the volume as the home directory, commands find the node without --data.
ENV HOME=/data XDG_CACHE_HOME=/data/.cache NVIDIA_DRIVER_CAPABILITIES=compute,utility
# GKE only mounts the driver's files there, without adding them to the search paths.
ENV PATH=$PATH:/usr/local/nvidia/bin LD_LIBRARY_PATH=/usr/local/nvidia/lib64
USER 10001:10001
WORKDIR /data
VOLUME /data
EXPOSE 8775
ENTRYPOINT ["ringrift"]
CMD ["node"]
