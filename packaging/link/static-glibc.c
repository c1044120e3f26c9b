// What the static binary needs so that it depends on no file of the host.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <nss.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static binary needs glibc 2.34 or newer to resolve names"
#endif

void *__real_dlsym(void *handle, const char *name);

// dlsym finds nothing in a static binary. The getrandom crate would take that for an old system, and need /dev/urandom.
void *__wrap_dlsym(void *handle, const char *name) {
    return handle == RTLD_DEFAULT && strcmp(name, "getrandom") == 0 ? (void *)getrandom : __real_dlsym(handle, name);
}

// These two are built into glibc. It would load any other module of nsswitch.conf from the host, with the host's C library, and
// that can crash unless both have the same version.
__attribute__((constructor)) static void use_built_in_resolvers(void) {
    if (__nss_configure_lookup("hosts", "files dns") != 0) {
        perror("cannot configure name resolution");
        exit(1);
    }
}
