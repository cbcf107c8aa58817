# The command line in a container. From the repository's root:
#   docker build -f docs/deploy/Dockerfile --build-arg CLUSTERLUCK_BUILD_COMMIT=$(git rev-parse HEAD) -t clusterluck .
FROM rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY . .
# The build context has no git history. Nodes report this commit with their version.
ARG CLUSTERLUCK_BUILD_COMMIT
RUN cargo build --release --locked -p clusterluck-cli --features s3

FROM debian:bookworm-slim
RUN useradd --system --uid 7022 --no-create-home clusterluck && install -d -o clusterluck -m 0700 /data
# For an archive in S3.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /src/target/release/clusterluck /usr/local/bin/clusterluck
USER 7022
ENV CLUSTERLUCK_LISTEN=0.0.0.0:7022 CLUSTERLUCK_DATA_DIR=/data
VOLUME /data
EXPOSE 7022
STOPSIGNAL SIGTERM
ENTRYPOINT ["clusterluck"]
CMD ["start"]
