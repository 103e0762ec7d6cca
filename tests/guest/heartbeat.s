# A kernel that only prints what scripts/guest-init.sh prints at its start and once a second. Linux takes 10 s of a CPU to boot under
# emulation, and this a fraction of one. It is entered in real mode, as Documentation/arch/x86/boot.rst of Linux describes.
        .code16
        .org 0x1f1
        .byte 1                 # setup_sects
        .org 0x200
        jmp start
        .ascii "HdrS"
        .word 0x202             # version
        .org 0x211
        .byte 1                 # loadflags: LOADED_HIGH
        .org 0x280

start:  sti
        cld
        mov $booted, %si
        call print
        xor %bx, %bx
tick:   mov $ticked, %si
        call print
        inc %bx
        mov %bx, %ax
        call number
        mov $newline, %si
        call print
        mov $18, %cx            # The firmware's timer interrupts 18.2 times a second.
1:      hlt
        loop 1b
        jmp tick

# Prints %ax in decimal.
number: xor %dx, %dx
        mov $10, %cx
        div %cx
        push %dx
        test %ax, %ax
        jz 1f
        call number
1:      pop %ax
        add $'0', %al
letter: mov $0x3f8, %dx
        out %al, %dx
        ret

# Prints the string at %si.
1:      call letter
print:  lodsb
        test %al, %al
        jnz 1b
        ret

booted: .asciz "TB-BOOTED \n"
ticked: .asciz "TB-TICK "
newline: .asciz "\n"
        .org 0x800
