# Your program and the command line in a container. From your project, which is beside the checkout `clusterluck`:
#   docker build --build-context checkout=../clusterluck -t app .
# The latest stable Rust, because your Cargo.lock may need more than our minimum of 1.100.
ARG RUST_VERSION=1
FROM rust:${RUST_VERSION}-slim-bookworm AS build
COPY --from=checkout . /src/clusterluck
RUN cargo install --locked --path /src/clusterluck/crates/cli --features s3 --root /cli --target-dir /tmp/cli && rm -r /tmp/cli
WORKDIR /src/app
COPY . .
# The binary to run, if the project has several.
ARG BIN
RUN cargo install --locked --path . ${BIN:+--bin "$BIN"} --root /out && mv /out/bin/* /out/app

FROM debian:bookworm-slim
RUN apt-get update && apt-get install --yes --no-install-recommends tini && rm -r /var/lib/apt/lists/*
# A new volume takes the owner of its folder in the image.
RUN groupadd --gid 7022 clusterluck && useradd --uid 7022 --gid 7022 --create-home clusterluck \
    && install -d -o 7022 -g 7022 -m 0700 /data /archive
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
# For health checks and operators.
COPY --from=build /cli/bin/clusterluck /usr/local/bin/clusterluck
COPY --from=build /out/app /usr/local/bin/app
USER 7022:7022
# With only this variable the node is alone. compose.yaml and kubernetes.yaml make it a member of a cluster.
ENV CLUSTERLUCK_DATA_DIR=/data/node
# Give this volume a name when you run the image. Otherwise each new container begins with an empty store.
VOLUME /data
EXPOSE 7022 9122
STOPSIGNAL SIGTERM
# It reaps the processes that a killed task leaves behind, and forwards signals.
ENTRYPOINT ["tini", "-s", "--"]
CMD ["app"]
