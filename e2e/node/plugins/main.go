// The programs around a node, on the libraries that real ones use: a device plugin, a CSI driver, and a stand-in for systemd-logind.
package main

import (
	"log"
	"net"
	"os"

	"google.golang.org/grpc"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func serve(socket string, register func(*grpc.Server)) *grpc.Server {
	os.Remove(socket)
	server := grpc.NewServer()
	register(server)
	go server.Serve(must(net.Listen("unix", socket)))
	return server
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "logind" {
		runLogind()
	} else {
		startDriver()
		runDevicePlugin()
	}
}
