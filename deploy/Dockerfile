# Build from the repository root: docker build -f deploy/Dockerfile -t weir:0.1.0 .
FROM rust:1.95-bookworm AS build
WORKDIR /weir
COPY . .
RUN cargo build --release --locked --bin weir

# This image provides the C runtime, and the CA certificates for rediss:// and identity providers.
FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /weir/target/release/weir /usr/local/bin/weir
# Kubernetes can verify runAsNonRoot only for a numeric user ID.
USER 65532:65532
ENV WEIR_BIND=0.0.0.0:3000
EXPOSE 3000
ENTRYPOINT ["/usr/local/bin/weir"]
CMD ["serve"]
