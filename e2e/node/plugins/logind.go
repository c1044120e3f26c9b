// A stand-in for systemd-logind that shuts nothing down. It announces a shutdown once the file "shutdown" exists.
package main

import (
	"errors"
	"io"
	"log"
	"os"
	"sync/atomic"
	"time"

	"github.com/godbus/dbus/v5"
)

func runLogind() {
	const path, manager = "/org/freedesktop/login1", "org.freedesktop.login1.Manager"
	var isReloaded, isShuttingDown atomic.Bool
	held, lock, err := os.Pipe()
	check(err)
	get := func(_, name string) (dbus.Variant, *dbus.Error) {
		if name == "PreparingForShutdown" {
			return dbus.MakeVariant(isShuttingDown.Load()), nil
		} else if isReloaded.Load() {
			return dbus.MakeVariant(uint64(3600e6)), nil
		}
		return dbus.MakeVariant(uint64(5e6)), nil
	}
	inhibit := func(what, _, _, mode string) (dbus.UnixFD, *dbus.Error) {
		log.Printf("locked: %s %s, reloaded: %t", what, mode, isReloaded.Load())
		return dbus.UnixFD(lock.Fd()), nil
	}
	kill := func(unit, _ string, signal int32) *dbus.Error {
		isReloaded.Store(unit == "systemd-logind.service" && signal == 1)
		return nil
	}
	bus := must(dbus.ConnectSystemBus())
	check(errors.Join(
		bus.ExportMethodTable(map[string]any{"Get": get}, path, "org.freedesktop.DBus.Properties"),
		bus.ExportMethodTable(map[string]any{"Inhibit": inhibit}, path, manager),
		bus.ExportMethodTable(map[string]any{"KillUnit": kill}, "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"),
	))
	must(bus.RequestName("org.freedesktop.login1", 0))
	must(bus.RequestName("org.freedesktop.systemd1", 0))
	log.Print("listening")
	for _, err := os.Stat("shutdown"); err != nil; _, err = os.Stat("shutdown") {
		time.Sleep(200 * time.Millisecond)
	}
	lock.Close()
	isShuttingDown.Store(true)
	check(bus.Emit(path, manager+".PrepareForShutdown", true))
	must(io.ReadAll(held))
	log.Print("released")
	select {}
}
