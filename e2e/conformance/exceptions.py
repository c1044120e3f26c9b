"""The entries whose cases check less than the original, as docs/cluster/conformance.md lists them. They run, but are not counted as passed."""

# By file: the entries' words, or None for all of its entries.
EXCEPTIONS = {
    'aggregator': None,
    'webhook': None,
    'crd_conversion_webhook': None,
    'crd_selectable_fields': None,
    'cronjob': ['when suspended', 'ForbidConcurrent'],
    'garbage_collector': ['orphan pods', 'keep the rc around', 'both valid owner'],
    'empty_dir_wrapper': ['race condition'],
    'proxy': ['through a service and a pod'],
    'watch': ['same order'],
    'service_latency': None,
    'secrets': ['in env vars', 'via the environment', 'various prefixes'],
}


def is_exception(file, entry):
    return file in EXCEPTIONS and entry in (EXCEPTIONS[file] or [entry])


def check_exceptions(cases):
    """An exception that names no entry would let its entry count as passed."""
    for file, entries in EXCEPTIONS.items():
        known = {entry for case in cases if case.file == file for entry in case.entries}
        assert known and known >= set(entries or []), f'an exception for {file} names no entry'
