// This file keeps the files of a machine in the storage pool: its seed and its overlay.

package libvirtprovisioning

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/digitalocean/go-libvirt"
	"github.com/kdomanski/iso9660"

	"github.com/swactor/provisioning"
)

func seedName(key provisioning.ExternalKey) string { return key.Name(63) + ".seed" }

// seedImage returns a disk image for the NoCloud datasource of cloud-init.
func (p *Provider) seedImage(req provisioning.CreateLeaseRequest) (image *bytes.Buffer, err error) {
	script := ""
	if p.config.Script != nil {
		script = p.config.Script(req)
	}
	userData, err := p.config.Secret.UserData(req.Key, p.config.UserData, script)
	if err != nil {
		return nil, err
	}
	writer, err := iso9660.NewWriter()
	if err != nil {
		return nil, err
	}
	image = new(bytes.Buffer)
	metaData := fmt.Sprintf("instance-id: %[1]q\nlocal-hostname: %[1]q\n", req.Key.Name(63))
	return image, errors.Join(
		writer.AddFile(strings.NewReader(userData), "user-data"),
		writer.AddFile(strings.NewReader(metaData), "meta-data"),
		writer.WriteTo(image, "cidata"),
		writer.Cleanup())
}

// uploadSeed stores the seed of an attempt in the pool, and returns its disk element.
func (p *Provider) uploadSeed(conn *libvirt.Libvirt, key provisioning.ExternalKey, image *bytes.Buffer) (disk string, err error) {
	pool, err := conn.StoragePoolLookupByName(p.config.Pool)
	if err != nil {
		return "", err
	}
	volume, err := upload(conn, pool, seedName(key), image)
	if err != nil {
		return "", err
	}
	path, err := conn.StorageVolGetPath(volume)
	return seedDisk(path), err
}

// seedDisk returns the disk element of a seed.
func seedDisk(path string) string {
	return fmt.Sprintf(`<disk type='file' device='disk'><driver name='qemu' type='raw'/><source file='%s'/>
		<target dev='vdz' bus='virtio'/><readonly/></disk>`, escape(path))
}

// upload makes a volume with the given contents.
func upload(conn *libvirt.Libvirt, pool libvirt.StoragePool, name string, contents *bytes.Buffer) (libvirt.StorageVol, error) {
	volume, err := conn.StorageVolCreateXML(pool, volumeXML(name, "raw", contents.Len()), 0)
	if err != nil {
		return volume, err
	}
	return volume, conn.StorageVolUpload(volume, contents, 0, uint64(contents.Len()), 0)
}

// volumeXML describes a volume that only its owner can read. A copy is at least as large as its original.
func volumeXML(name, format string, capacity int) string {
	return fmt.Sprintf(`<volume><name>%s</name><capacity>%d</capacity>
		<target><format type='%s'/><permissions><mode>0600</mode></permissions></target></volume>`, escape(name), capacity, escape(format))
}

// removeSeed deletes the seed of an attempt. A domain that runs has it open and keeps it.
func (p *Provider) removeSeed(ctx context.Context, key provisioning.ExternalKey) error {
	return p.inPool(ctx, func(conn *libvirt.Libvirt, pool libvirt.StoragePool) error {
		return deleteVolume(conn, libvirt.StorageVol{Pool: pool.Name, Name: seedName(key)})
	})
}

// removeFiles deletes the seed and the overlays of a domain that has ended. libvirt deletes
// the overlays itself, unless the host has crashed. It lists them in the pool after the boot.
func (p *Provider) removeFiles(ctx context.Context, key provisioning.ExternalKey) error {
	return p.inPool(ctx, func(conn *libvirt.Libvirt, pool libvirt.StoragePool) error {
		volumes, _, err := conn.StoragePoolListAllVolumes(pool, 1, 0)
		for _, volume := range volumes {
			if volume.Name == seedName(key) || strings.HasSuffix(volume.Name, ".TRANSIENT-"+key.Name(63)) {
				err = errors.Join(err, deleteVolume(conn, volume))
			}
		}
		return err
	})
}

// inPool calls do if there is a pool and it is started. Otherwise a create reports that.
func (p *Provider) inPool(ctx context.Context, do func(*libvirt.Libvirt, libvirt.StoragePool) error) error {
	if p.config.Pool == "" {
		return nil
	}
	err := p.do(ctx, func(conn *libvirt.Libvirt) error {
		pool, err := conn.StoragePoolLookupByName(p.config.Pool)
		if err != nil {
			return err
		}
		if active, err := conn.StoragePoolIsActive(pool); err != nil || active == 0 {
			return err
		}
		return do(conn, pool)
	})
	if isCode(err, libvirt.ErrNoStoragePool) {
		return nil
	}
	return err
}

func deleteVolume(conn *libvirt.Libvirt, volume libvirt.StorageVol) error {
	if err := conn.StorageVolDelete(volume, 0); !isCode(err, libvirt.ErrNoStorageVol) {
		return err
	}
	return nil
}
