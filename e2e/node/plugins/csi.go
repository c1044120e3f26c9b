// A CSI driver whose volumes are a tmpfs of 1 MiB that can grow.
package main

import (
	"context"
	"fmt"
	"os"
	"syscall"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

type driver struct {
	csi.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer
}

func (driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: "tmpfs.example.com", SupportedVersions: []string{"1.0.0"}}, nil
}

func (driver) NotifyRegistrationStatus(context.Context, *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	return &registration.RegistrationStatusResponse{}, nil
}

func (driver) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: "node"}, nil
}

func (driver) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	can := func(call csi.NodeServiceCapability_RPC_Type) *csi.NodeServiceCapability {
		return &csi.NodeServiceCapability{Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: call}}}
	}
	all := []*csi.NodeServiceCapability{can(csi.NodeServiceCapability_RPC_EXPAND_VOLUME), can(csi.NodeServiceCapability_RPC_GET_VOLUME_STATS)}
	return &csi.NodeGetCapabilitiesResponse{Capabilities: all}, nil
}

func (driver) NodePublishVolume(_ context.Context, request *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if os.IsExist(os.Mkdir(request.TargetPath, 0o755)) {
		fmt.Println("published again")
		return &csi.NodePublishVolumeResponse{}, nil
	}
	return &csi.NodePublishVolumeResponse{}, syscall.Mount("tmpfs", request.TargetPath, "tmpfs", 0, "size=1m")
}

func (driver) NodeUnpublishVolume(_ context.Context, request *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	syscall.Unmount(request.TargetPath, 0)
	return &csi.NodeUnpublishVolumeResponse{}, os.RemoveAll(request.TargetPath)
}

func (driver) NodeExpandVolume(_ context.Context, request *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	size := request.CapacityRange.RequiredBytes
	return &csi.NodeExpandVolumeResponse{CapacityBytes: size}, syscall.Mount("", request.VolumePath, "", syscall.MS_REMOUNT, fmt.Sprint("size=", size))
}

func (driver) NodeGetVolumeStats(_ context.Context, request *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	var found syscall.Statfs_t
	err := syscall.Statfs(request.VolumePath, &found)
	total, free := int64(found.Blocks)*found.Bsize, int64(found.Bavail)*found.Bsize
	return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{{Unit: csi.VolumeUsage_BYTES, Total: total, Available: free, Used: total - free}}}, err
}

func startDriver() {
	serve("/var/lib/kubelet/plugins_registry/tmpfs.sock", func(server *grpc.Server) {
		csi.RegisterNodeServer(server, driver{})
		registration.RegisterRegistrationServer(server, driver{})
	})
}
