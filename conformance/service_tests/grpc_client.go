// Serves gRPC at some addresses, and calls them through etcd's resolver. Keeps printing a line with those that answer.
//
//	SSL_CERT_FILE=CA grpc_client ADDRESS,... TARGET USER PASSWORD ENDPOINT...
package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	server := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	for _, address := range strings.Split(os.Args[1], ",") {
		go server.Serve(must(net.Listen("tcp", address)))
	}
	config := clientv3.Config{Username: os.Args[3], Password: os.Args[4], Endpoints: os.Args[5:], TLS: &tls.Config{}}
	client := grpc_health_v1.NewHealthClient(must(grpc.NewClient(os.Args[2],
		grpc.WithResolvers(must(resolver.NewBuilder(must(clientv3.New(config))))),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultServiceConfig(`{"loadBalancingPolicy":"round_robin"}`))))
	for range time.Tick(100 * time.Millisecond) {
		line := "answered:"
		for range 12 {
			var from peer.Peer
			must(client.Check(context.Background(), &grpc_health_v1.HealthCheckRequest{}, grpc.WaitForReady(true), grpc.Peer(&from)))
			line += " " + from.Addr.String()
		}
		fmt.Println(line)
	}
}
