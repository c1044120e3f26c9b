// A device plugin with the cards a and c, and the broken card b. It prefers the last one.
package main

import (
	"context"
	"log"
	"net"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	api "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
)

const cardState = "/var/lib/kubelet/plugins/cards/"

type cards struct {
	api.UnimplementedDevicePluginServer
}

func (cards) GetDevicePluginOptions(context.Context, *api.Empty) (*api.DevicePluginOptions, error) {
	return &api.DevicePluginOptions{PreStartRequired: true, GetPreferredAllocationAvailable: true}, nil
}

func (cards) ListAndWatch(_ *api.Empty, stream api.DevicePlugin_ListAndWatchServer) error {
	devices := []*api.Device{{ID: "a", Health: api.Healthy}, {ID: "b", Health: api.Unhealthy}, {ID: "c", Health: api.Healthy}}
	err := stream.Send(&api.ListAndWatchResponse{Devices: devices})
	<-stream.Context().Done()
	return err
}

func (cards) GetPreferredAllocation(_ context.Context, request *api.PreferredAllocationRequest) (*api.PreferredAllocationResponse, error) {
	last := []string{slices.Max(request.ContainerRequests[0].AvailableDeviceIDs)}
	return &api.PreferredAllocationResponse{ContainerResponses: []*api.ContainerPreferredAllocationResponse{{DeviceIDs: last}}}, nil
}

func (cards) Allocate(_ context.Context, request *api.AllocateRequest) (*api.AllocateResponse, error) {
	return &api.AllocateResponse{ContainerResponses: []*api.ContainerAllocateResponse{{
		Envs:    map[string]string{"CARD": request.ContainerRequests[0].DevicesIds[0]},
		Mounts:  []*api.Mount{{HostPath: cardState, ContainerPath: "/cards", ReadOnly: true}},
		Devices: []*api.DeviceSpec{{HostPath: "/dev/zero", ContainerPath: "/dev/card", Permissions: "rw"}},
	}}}, nil
}

func (cards) PreStartContainer(_ context.Context, request *api.PreStartContainerRequest) (*api.PreStartContainerResponse, error) {
	return &api.PreStartContainerResponse{}, os.WriteFile(cardState+request.DevicesIds[0], []byte("prepared\n"), 0o644)
}

// As with most plugins, the socket's path ends up in the request's :authority.
func register() error {
	dial := grpc.WithContextDialer(func(_ context.Context, path string) (net.Conn, error) { return net.Dial("unix", path) })
	connection := must(grpc.Dial(api.KubeletSocket, dial, grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer connection.Close()
	request := &api.RegisterRequest{Version: api.Version, Endpoint: "cards.sock", ResourceName: "example.com/card"}
	_, err := api.NewRegistrationClient(connection).Register(context.Background(), request, grpc.WaitForReady(true))
	return err
}

// Registers again whenever a restarted node has removed the socket.
func runDevicePlugin() {
	const socket = api.DevicePluginPath + "cards.sock"
	check(os.MkdirAll(cardState, 0o755))
	for {
		server := serve(socket, func(server *grpc.Server) { api.RegisterDevicePluginServer(server, cards{}) })
		check(register())
		log.Print("registered")
		for _, err := os.Stat(socket); err == nil; _, err = os.Stat(socket) {
			time.Sleep(time.Second)
		}
		server.Stop()
	}
}
