# The container image. The build context holds the contents of the static programs' archives, in
# amd64/ and arm64/. See .github/workflows/release.yml.
#
#   docker run -v interbot:/home/nonroot -p 7700:7700 IMAGE create --advertise bot.example.org:7700
FROM gcr.io/distroless/static-debian12:nonroot
ARG TARGETARCH
COPY --chmod=755 ${TARGETARCH}/interbot /usr/local/bin/interbot
COPY ${TARGETARCH}/LICENSE-* /usr/share/doc/interbot/
ENV INTERBOT_DATA_DIR=/home/nonroot/data
VOLUME /home/nonroot
# Links, and the relay of `--serve-relay 0.0.0.0:7701`.
EXPOSE 7700 7701 7701/udp
ENTRYPOINT ["/usr/local/bin/interbot"]
CMD ["run"]
