#!/bin/sh
# Makes the image $2, which boots through BIOS and GRUB, from the Debian in the directory $1.
set -eu
work=$(mktemp -d)
cd "$work"
mkdir root upper work
mount -t overlay -o "lowerdir=$1,upperdir=upper,workdir=work" overlay root
trap 'umount root && rm -r "$work"' EXIT
cat >root/boot/early.cfg <<END
set root=(hd0,msdos1)
linux /vmlinuz root=LABEL=root rw console=ttyS0 quiet mitigations=off no_timer_check systemd.default_timeout_start_sec=600
initrd /initrd.img
boot
END
chroot root grub-mkimage -O i386-pc -p /boot/grub -c /boot/early.cfg -o /boot/core.img biosdisk part_msdos ext2 linux boot
truncate -s 1025M raw
echo '2048,,83,*' | sfdisk -q raw
mke2fs -q -F -t ext4 -L root -E offset=1048576 -d root raw 1024M
dd if=root/usr/lib/grub/i386-pc/boot.img of=raw bs=440 count=1 conv=notrunc status=none
dd if=root/boot/core.img of=raw bs=512 seek=1 conv=notrunc status=none
qemu-img convert -O qcow2 raw "$2"
