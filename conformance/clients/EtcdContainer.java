package io.etcd.jetcd.launcher;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

import org.testcontainers.containers.GenericContainer;

/**
 * Stands before the class of this name on the class path of jetcd's tests: a member is a process of the server that
 * ETCD_BINARY names, and no Docker is needed. Ports are counted up, since the tests have a network of their own.
 */
public class EtcdContainer extends GenericContainer<EtcdContainer> {
    private static final Map<String, Integer> CLIENT_PORTS = new HashMap<>();

    private final String name;
    private final Collection<String> members;
    private Collection<String> flags = List.of();
    private String token;
    private boolean tls;
    private boolean keepsData;
    private Path home;
    private Process process;

    public EtcdContainer(String image, String name, Collection<String> members) {
        super(image);
        this.name = name;
        this.members = members;
    }

    public EtcdContainer withClusterToken(String given) { token = given; return this; }
    public EtcdContainer withSll(boolean given) { tls = given; return this; }
    public EtcdContainer withShouldMountDataDirectory(boolean given) { keepsData = given; return this; }
    public EtcdContainer withAdditionalArgs(Collection<String> given) { if (given != null) flags = given; return this; }
    public EtcdContainer withDebug(boolean ignored) { return this; }
    public EtcdContainer withUser(String ignored) { return this; }

    public String node() { return name; }
    public InetSocketAddress getClientAddress() { return new InetSocketAddress("localhost", clientPort(name)); }
    public URI clientEndpoint() { return URI.create((tls ? "https" : "http") + "://localhost:" + clientPort(name)); }
    public URI peerEndpoint() { return peerUrl(name); }

    @Override
    public Integer getMappedPort(int port) { return clientPort(name) + port - Etcd.ETCD_CLIENT_PORT; }

    @Override
    public void start() {
        try {
            if (home == null || !keepsData) home = Files.createTempDirectory(name);
            process = new ProcessBuilder(command()).inheritIO().start();
            Process probe = new ProcessBuilder("curl", "--silent", "--insecure", "--fail", "--retry", "30", "--retry-delay", "1",
                "--retry-all-errors", clientEndpoint() + "/health").start();
            if (probe.onExit().join().exitValue() != 0) throw new IOException(name + " does not serve");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Kills it, as Testcontainers does with a container. */
    @Override
    public void stop() {
        if (process != null) process.destroyForcibly().onExit().join();
    }

    @Override
    public void close() { stop(); }

    private List<String> command() {
        List<String> command = new ArrayList<>(List.of(System.getenv("ETCD_BINARY"), "--name=" + name, "--data-dir=" + home,
            "--listen-client-urls=" + clientEndpoint(), "--advertise-client-urls=" + clientEndpoint(),
            "--listen-peer-urls=" + peerEndpoint(), "--initial-advertise-peer-urls=" + peerEndpoint(),
            "--initial-cluster=" + String.join(",", members.stream().map(each -> each + "=" + peerUrl(each)).toList()),
            "--initial-cluster-token=" + token, "--log-level=error"));
        String keys = getClass().getResource("/ssl/cert/").getPath() + name;
        if (tls) command.addAll(List.of("--cert-file=" + keys + ".pem", "--key-file=" + keys + "-key.pem"));
        // Tests name the keys by where a container would have them.
        flags.forEach(flag -> command.add(flag.replace("/etc/ssl/etcd/server", keys)));
        return command;
    }

    private URI peerUrl(String member) { return URI.create("http://127.0.0.1:" + (clientPort(member) + 1)); }

    private int clientPort(String member) {
        synchronized (CLIENT_PORTS) {
            return CLIENT_PORTS.computeIfAbsent(token + "/" + member, key -> 13_000 + 2 * CLIENT_PORTS.size());
        }
    }
}
