// This file keeps a machine with data, so that it survives a power-off and a reboot of its host.
//
// Its domain is defined before its volumes are made, and undefined after they are deleted. So lists
// show the machine as long as anything is left of it, and its definition says where that is.

package libvirtprovisioning

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/digitalocean/go-libvirt"

	"github.com/swactor/provisioning"
)

// ownPrefix begins the name of each volume that is made for a persistent domain.
func ownPrefix(key provisioning.ExternalKey) string { return key.Name(63) + ".own-" }

// A definition says which volumes a persistent domain needs.
type definition struct {
	pool   libvirt.StoragePool
	copies []imageCopy
}

// An imageCopy takes the place of a transient disk. An overlay would be smaller, but it would be
// corrupt at the next boot if somebody had updated or deleted the image.
type imageCopy struct {
	image        libvirt.StorageVol
	name, format string
}

// startPersistent defines and starts the domain of a machine with data. seed is nil without a pool.
func (p *Provider) startPersistent(ctx context.Context, key provisioning.ExternalKey, text string, seed *bytes.Buffer) error {
	d, err := call(ctx, p, func(conn *libvirt.Libvirt) (definition, error) { return p.define(conn, key, text) })
	if err != nil {
		return err
	}
	var steps []func(*libvirt.Libvirt) error
	for _, c := range d.copies {
		steps = append(steps, func(conn *libvirt.Libvirt) error {
			_, err := conn.StorageVolCreateXMLFrom(d.pool, volumeXML(c.name, c.format, 0), c.image, 0)
			return err
		})
	}
	if seed != nil { // it stays, because cloud-init would make new host keys at a boot without it
		steps = append(steps, func(conn *libvirt.Libvirt) error {
			_, err := upload(conn, d.pool, ownPrefix(key)+"seed", seed)
			return err
		})
	}
	steps = append(steps,
		func(conn *libvirt.Libvirt) error { return conn.DomainSetAutostart(domainOf(key), 1) },
		func(conn *libvirt.Libvirt) error { return conn.DomainCreate(domainOf(key)) })
	for _, step := range steps { // each is a call of its own, so that none begins after ctx has ended
		if err := p.do(ctx, step); err != nil {
			return &unfinishedError{err}
		}
	}
	return nil
}

// unfinishedError is the error of a create that has defined its domain, and has not started it.
type unfinishedError struct{ cause error }

func (e *unfinishedError) Error() string { return e.cause.Error() }

var diskElement = regexp.MustCompile(`(?s)<disk\s.*?</disk>`)

// define defines a domain in which each transient disk is a volume of its own.
func (p *Provider) define(conn *libvirt.Libvirt, key provisioning.ExternalKey, text string) (d definition, err error) {
	if p.config.Pool != "" {
		if d.pool, err = conn.StoragePoolLookupByName(p.config.Pool); err != nil {
			return d, err
		}
		seed, err := pathIn(conn, d.pool, ownPrefix(key)+"seed")
		if err != nil {
			return d, err
		}
		text = addDevice(text, seedDisk(seed))
	}
	for _, original := range diskElement.FindAllString(text, -1) {
		var disk element
		if err := xml.Unmarshal([]byte(original), &disk); err != nil {
			return d, provisioning.Rejected(fmt.Errorf("%w: a disk of the template: %w", ErrConfig, err))
		}
		if disk.child("transient") == nil {
			continue
		}
		c := imageCopy{name: ownPrefix(key) + disk.child("target").get("dev"), format: cmp.Or(disk.child("driver").get("type"), "raw")}
		var imagePool libvirt.StoragePool
		if imagePool, c.image, err = findImage(conn, disk.child("source").get("file")); err != nil {
			return d, err
		}
		if d.pool.Name == "" {
			d.pool = imagePool
		}
		file, err := pathIn(conn, d.pool, c.name)
		if err != nil {
			return d, err
		}
		disk.child("source").set("file", file)
		disk.Children = slices.DeleteFunc(disk.Children, func(e *element) bool { return e.XMLName.Local == "transient" })
		lasting, err := xml.Marshal(disk)
		if err != nil {
			return d, provisioning.NotStarted(err)
		}
		text, d.copies = strings.Replace(text, original, string(lasting), 1), append(d.copies, c)
	}
	_, err = conn.DomainDefineXML(text)
	return d, err
}

// findImage returns the volume of an image, and its pool. libvirt copies only volumes.
func findImage(conn *libvirt.Libvirt, file string) (pool libvirt.StoragePool, image libvirt.StorageVol, err error) {
	pool, err = conn.StoragePoolLookupByTargetPath(path.Dir(file))
	if err == nil {
		image, err = conn.StorageVolLookupByName(pool, path.Base(file))
	}
	if isCode(err, libvirt.ErrNoStorageVol) { // a pool does not notice a file that somebody has put there
		if err = conn.StoragePoolRefresh(pool, 0); err == nil {
			image, err = conn.StorageVolLookupByName(pool, path.Base(file))
		}
	}
	if isCode(err, libvirt.ErrNoStoragePool, libvirt.ErrNoStorageVol) {
		err = fmt.Errorf("libvirtprovisioning: %w: a machine with data gets a copy of its image, so %q has to be a file of a storage pool: %w",
			provisioning.ErrInvalidSpec, file, err)
	}
	return pool, image, err
}

// pathIn returns the path that a volume gets in a pool.
func pathIn(conn *libvirt.Libvirt, pool libvirt.StoragePool, volume string) (string, error) {
	text, err := conn.StoragePoolGetXMLDesc(pool, 0)
	if err != nil {
		return "", err
	}
	var described struct {
		Dir string `xml:"target>path"`
	}
	err = xml.Unmarshal([]byte(text), &described)
	return path.Join(described.Dir, volume), err
}

// undefine deletes a persistent domain that is off, with the volumes that were made for it. Its other disks stay.
func undefine(conn *libvirt.Libvirt, key provisioning.ExternalKey) error {
	text, err := conn.DomainGetXMLDesc(domainOf(key), libvirt.DomainXMLInactive)
	if err != nil {
		return err
	}
	var domain element
	if err := xml.Unmarshal([]byte(text), &domain); err != nil {
		return err
	}
	for _, file := range domain.sources() {
		if !strings.HasPrefix(path.Base(file), ownPrefix(key)) {
			continue
		}
		pool, err := conn.StoragePoolLookupByTargetPath(path.Dir(file))
		if err == nil {
			err = deleteVolume(conn, libvirt.StorageVol{Pool: pool.Name, Name: path.Base(file)})
		}
		if err != nil {
			return fmt.Errorf("libvirtprovisioning: deleting %s: %w", file, err)
		}
	}
	flags := libvirt.DomainUndefineManagedSave | libvirt.DomainUndefineSnapshotsMetadata | libvirt.DomainUndefineCheckpointsMetadata
	switch nvram := domain.child("os").child("nvram"); {
	case nvram == nil:
	case strings.Contains(nvram.Text, key.Name(63)): // libvirt has made it for this domain
		flags |= libvirt.DomainUndefineNvram
	default:
		flags |= libvirt.DomainUndefineKeepNvram
	}
	return conn.DomainUndefineFlags(domainOf(key), flags)
}

// isPersistent reports whether libvirt keeps a domain that is off. It is false for one that is gone.
func isPersistent(conn *libvirt.Libvirt, domain libvirt.Domain) (bool, error) {
	persistent, err := conn.DomainIsPersistent(domain)
	if isCode(err, libvirt.ErrNoDomain) {
		return false, nil
	}
	return persistent != 0, err
}
