/* A guest that is nothing but a ROM of 64 KiB, so that it runs within milliseconds. tests/src/scenario/disks/scribe.rs builds it, and
 * knows what it writes. On its serial port it prints B at the start, a dot after each finished step, and X for data that is wrong.
 * It has no variables outside its stack, because all of it is read-only. */
typedef unsigned char u8;
typedef unsigned short u16;
typedef unsigned u32;

/* The first byte of the ROM says what to do. */
enum { IDLE, WRITE, FLOOD, CHURN, SWEEP };
#define WORK (*(volatile u8 *)0xffff0000)

enum { MAX_DISKS = 4, WORDS = 1024, SECTORS = 8, TICKS_PER_S = 100, CHURNED_PAGES = 1024, SWEPT_PAGES = 2816, PAGES_PER_STEP = 25 };
#define IDT ((volatile u32 *)0x1000)
#define BUFFER ((volatile u32 *)0x100000)
#define REQUEST ((volatile u32 *)0x101000)
#define QUEUES 0x200000
#define CHURNED ((volatile u32 *)0x400000)

__asm__(".section .start, \"ax\"\n.code16\n"
        "start16: cli; lgdtl %cs:0xff00 + gdtr - start16; mov %cr0, %eax; or $1, %al; mov %eax, %cr0; ljmpl $8, $start32\n"
        ".code32\n"
        "start32: mov $16, %eax; mov %eax, %ds; mov %eax, %es; mov %eax, %ss; mov $0x80000, %esp; lidt idtr; jmp run\n"
        "tick: iret\n"
        ".balign 8\ngdt: .quad 0, 0x00cf9b000000ffff, 0x00cf93000000ffff\n"
        "gdtr: .word 23; .long gdt\nidtr: .word 2047; .long 0x1000\n"
        ".org 0xf0\n.code16\njmp start16\n.org 0x100\n.code32\n.text\n");
extern char tick[];

static void out8(u16 port, u8 value) { __asm__ volatile("outb %0, %1" ::"a"(value), "d"(port) : "memory"); }
static void out16(u16 port, u16 value) { __asm__ volatile("outw %0, %1" ::"a"(value), "d"(port) : "memory"); }
static void out32(u16 port, u32 value) { __asm__ volatile("outl %0, %1" ::"a"(value), "d"(port) : "memory"); }
static u32 in32(u16 port) {
    u32 value;
    __asm__ volatile("inl %1, %0" : "=a"(value) : "d"(port));
    return value;
}
static void say(char letter) { out8(0x3f8, letter); }
/* Until the next tick of the timer, or until a disk has finished. */
static void doze(void) { __asm__ volatile("sti; hlt; cli" ::: "memory"); }

/* Interrupts only end doze(): the timer's, and number 11 for all PCI devices. */
static void interrupts(void) {
    static const u8 setup[][2] = {{0x20, 0x11}, {0x21, 32}, {0x21, 4}, {0x21, 3}, {0x21, 0xfa},
                                  {0xa0, 0x11}, {0xa1, 40}, {0xa1, 2}, {0xa1, 3}, {0xa1, 0xf7},
                                  {0x43, 0x34}, {0x40, 1193182 / TICKS_PER_S & 255}, {0x40, 1193182 / TICKS_PER_S >> 8}};
    for (int n = 0; n < 256; n++) {
        IDT[2 * n] = 8 << 16 | ((u32)tick & 0xffff);
        IDT[2 * n + 1] = ((u32)tick & 0xffff0000) | 0x8e00;
    }
    for (u32 n = 0; n < sizeof setup / 2; n++) out8(setup[n][0], setup[n][1]);
    out32(0xcf8, 0x80000860);
    out32(0xcfc, 0x0b0b0b0b);
    *(volatile u32 *)0xfee000f0 = 0x1ff;
    *(volatile u32 *)0xfee00350 = 0x700;
}

/* A disk with virtio's legacy interface. */
struct disk {
    u32 port, blocks, entries;
    volatile u32 *table;
    volatile u16 *offered, *used;
};

static u16 config(u32 slot, u32 offset) {
    out32(0xcf8, 0x80000000 | slot << 11 | offset);
    return 0xcfc;
}

static u32 find_disks(struct disk *disks) {
    u32 count = 0;
    for (u32 slot = 2; slot < 32 && count < MAX_DISKS; slot++) {
        if (in32(config(slot, 0)) != 0x10011af4) continue;
        struct disk *it = &disks[count];
        it->port = 0xc000 + 0x100 * count;
        out32(config(slot, 0x10), it->port);
        out16(config(slot, 4), 5);
        out8(it->port + 18, 3);
        /* Without the feature "flush", qemu would sync each write. */
        out32(it->port + 4, 1 << 9);
        it->entries = in32(it->port + 12) & 0xffff;
        u32 queue = QUEUES + 0x10000 * count++;
        it->table = (u32 *)queue;
        it->offered = (u16 *)(queue + 16 * it->entries);
        it->used = (u16 *)((queue + 18 * it->entries + 6 + 4095) & ~4095);
        it->offered[1] = it->used[1] = 0;
        out32(it->port + 8, queue >> 12);
        out8(it->port + 18, 7);
        it->blocks = in32(it->port + 20) / SECTORS;
    }
    return count;
}

/* Reads or writes BUFFER. Returns whether that has worked. */
static int transfer(struct disk *it, u32 block, u32 is_write) {
    const u32 parts[3][3] = {{(u32)REQUEST, 16, 1 << 16 | 1}, {(u32)BUFFER, 4 * WORDS, 2 << 16 | (is_write ? 1 : 3)}, {(u32)&REQUEST[4], 1, 2}};
    REQUEST[0] = is_write, REQUEST[1] = REQUEST[3] = 0, REQUEST[2] = block * SECTORS, REQUEST[4] = 255;
    for (int n = 0; n < 3; n++) {
        it->table[4 * n] = parts[n][0], it->table[4 * n + 1] = 0;
        it->table[4 * n + 2] = parts[n][1], it->table[4 * n + 3] = parts[n][2];
    }
    it->offered[2 + it->offered[1] % it->entries] = 0;
    it->offered[1]++;
    out16(it->port + 16, 0);
    while (it->used[1] != it->offered[1]) doze();
    /* Reading this register takes the interrupt back. */
    __asm__ volatile("inb %w0, %%al" ::"d"(it->port + 19) : "eax");
    return REQUEST[4] == 0;
}

/* qemu 7.2 misses an emulated guest's writes to pages that are in its TLB during a migration. Changing CR0.WP empties that. */
static void flush_tlb(void) { __asm__ volatile("mov %%cr0, %%eax; xor $0x10000, %%eax; mov %%eax, %%cr0" ::: "eax", "memory"); }

static u32 word(u32 step, u32 n) { return (step + 1) * 2654435761u + n * 40503; }

/* The disks take turns, and each gets its upper half written over and over. What a write replaces is checked first. */
static void write(struct disk *disks, u32 count, u32 step) {
    struct disk *it = &disks[step % count];
    u32 half = it->blocks / 2, block = half + step / count % half * 37 % half, is_whole = 1;
    if (step / count >= half) {
        is_whole = transfer(it, block, 0);
        for (u32 n = 0; n < WORDS; n++) is_whole &= BUFFER[n] == word(step - half * count, n);
    }
    for (u32 n = 0; n < WORDS; n++) BUFFER[n] = word(step, n);
    if (!transfer(it, block, 1) || !is_whole) say('X');
}

/* Changes the next pages, each of which must still hold what the last round has written. */
static void sweep(u32 step) {
    for (u32 n = step * PAGES_PER_STEP; n < (step + 1) * PAGES_PER_STEP; n++) {
        volatile u32 *page = CHURNED + n % SWEPT_PAGES * WORDS;
        if (*page != n / SWEPT_PAGES) say('X');
        *page = n / SWEPT_PAGES + 1;
    }
}

void run(void) {
    struct disk disks[MAX_DISKS];
    say('B');
    while (WORK == IDLE) __asm__ volatile("hlt");
    interrupts();
    u32 count = find_disks(disks);
    for (u32 step = 0;; step++) {
        if (WORK == CHURN)
            for (u32 page = 0; page < CHURNED_PAGES; page++) CHURNED[page * WORDS] = step + 1;
        else if (WORK == SWEEP)
            sweep(step);
        else
            write(disks, count, step);
        say('.');
        flush_tlb();
        if (WORK != FLOOD) doze();
    }
}
