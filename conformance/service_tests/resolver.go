// Prints a line of addresses each time etcd's gRPC resolver updates them.
//
//	SSL_CERT_FILE=CA resolver TARGET USER PASSWORD ENDPOINT...
package main

import (
	"crypto/tls"
	"fmt"
	"net/url"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
	naming "go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc/resolver"
)

type printer struct{ resolver.ClientConn }

func (printer) UpdateState(state resolver.State) error {
	for _, endpoint := range state.Endpoints {
		state.Addresses = append(state.Addresses, endpoint.Addresses...)
	}
	line := "addresses:"
	for _, address := range state.Addresses {
		line += " " + address.Addr
	}
	fmt.Println(line)
	return nil
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	config := clientv3.Config{Username: os.Args[2], Password: os.Args[3], Endpoints: os.Args[4:], TLS: &tls.Config{}}
	builder := must(naming.NewBuilder(must(clientv3.New(config))))
	must(builder.Build(resolver.Target{URL: *must(url.Parse(os.Args[1]))}, printer{}, resolver.BuildOptions{}))
	select {}
}
