// The two functions that GCC's static libraries would take from a glibc newer than 2.34. Only this executable sees them.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <link.h>
#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>

// For libstdc++'s std::random_device.
__attribute__((visibility("hidden"))) uint32_t arc4random(void) {
    uint32_t value;
    if (getentropy(&value, sizeof value) != 0) abort();
    return value;
}

#if __GLIBC_PREREQ(2, 35)

static struct dl_find_object *objects;
static size_t object_count;

static int add_object(struct dl_phdr_info *info, size_t size, void *data) {
    struct dl_find_object object = {0};
    for (const ElfW(Phdr) *segment = info->dlpi_phdr; segment < info->dlpi_phdr + info->dlpi_phnum; segment++) {
        char *start = (char *)(info->dlpi_addr + segment->p_vaddr);
        if (segment->p_type == PT_GNU_EH_FRAME) object.dlfo_eh_frame = start;
        if (segment->p_type != PT_LOAD) continue;
        // ELF sorts these segments by address.
        if (!object.dlfo_map_start) object.dlfo_map_start = start;
        object.dlfo_map_end = start + segment->p_memsz;
    }
    objects = realloc(objects, (object_count + 1) * sizeof object);
    if (!objects) abort();
    objects[object_count++] = object;
    return 0;
}

// Before C++'s constructors, which may throw.
__attribute__((constructor(102))) static void list_objects(void) { dl_iterate_phdr(add_object, NULL); }

// For libgcc's unwinder. The CPU profiler calls it in a signal handler, so it must not take the loader's lock, and knows only the
// objects that were loaded at the start. Later ones are NSS modules, which no panic or exception crosses.
__attribute__((visibility("hidden"))) int _dl_find_object(void *address, struct dl_find_object *result) {
    for (size_t i = 0; i < object_count; i++) {
        if (objects[i].dlfo_map_start <= address && address < objects[i].dlfo_map_end) {
            *result = objects[i];
            return 0;
        }
    }
    return -1;
}

#endif
