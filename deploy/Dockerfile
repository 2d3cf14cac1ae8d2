# Build from the repository root:
#
#   docker build -f deploy/Dockerfile -t weir:0.1.0 .

# Any image with glibc and libgcc will do. This one also has CA certificates, and no shell.
ARG BASE_IMAGE=gcr.io/distroless/cc-debian12:nonroot
# The path of a prebuilt binary in the build context. Without it, weir is compiled.
ARG BINARY

FROM rust:1.100-bookworm AS binary
WORKDIR /source
COPY . .
RUN cargo build --profile dist --locked --bin weir && strip -o /weir target/dist/weir

FROM scratch AS binary-prebuilt
ARG BINARY
COPY ${BINARY} /weir

FROM binary${BINARY:+-prebuilt} AS selected

FROM ${BASE_IMAGE}
COPY --from=selected /weir /usr/local/bin/weir
COPY LICENSE-* /usr/share/doc/weir/
# A new volume inherits the owner of this directory.
COPY --chown=65532:65532 deploy/volume /var/lib/weir
# Kubernetes can verify runAsNonRoot only for a numeric user ID.
USER 65532:65532
# `docker stop` waits 10 s, so streams get half of that to finish.
ENV WEIR_BIND=0.0.0.0:3000 WEIR_DRAIN_TIMEOUT=5s
ENV WEIR_STORE=/var/lib/weir/sessions WEIR_RECOVERY_DIR=/var/lib/weir/recovery
VOLUME /var/lib/weir
EXPOSE 3000
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/local/bin/weir", "health"]
ENTRYPOINT ["/usr/local/bin/weir"]
CMD ["serve"]
