"""Runs our cases for the entries of Kubernetes 1.36's conformance list, on the cluster of run.sh. This is not the official suite."""
import argparse
import collections
import importlib
import pathlib
import re
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

import notation
import yaml
from client import Cluster
from exceptions import check_exceptions, is_exception
from namespace import Namespace
from notation import CASES


def title(case):
    return f"{case.file}: {'; '.join(case.entries)}"


def check_list(path):
    """Whether each entry of a conformance.yaml has exactly one case, and each case its entries."""
    listed = sorted(yaml.load(path.read_text(), yaml.CSafeLoader), key=lambda entry: len(entry['codename']))
    counts, problems = {entry['codename']: 0 for entry in listed}, []
    for case in CASES:
        for words in case.entries:
            found = [entry['codename'] for entry in listed if entry['file'].endswith(f'/{case.file}.go') and words in entry['codename']]
            if found:
                counts[found[0]] += 1
            else:
                problems.append(f'not in the list: {case.file}: {words}')
    problems += [f'{count} cases: {name}' for name, count in counts.items() if count != 1]
    print(*problems, f'{len(listed)} entries, {len(CASES)} cases, {len(problems)} problems', sep='\n')
    return not problems


def run(cluster, case):
    started, result, detail = time.monotonic(), 'passed', ''
    try:
        if case.needs in cluster.without:
            result, detail = 'not run', f'    needs {case.needs}\n'
        else:
            t = Namespace(cluster)
            with t.cleanup:
                case.run(t)
    except Exception as error:
        frames = [frame for frame in traceback.extract_tb(error.__traceback__) if re.search('/(cases|regressions)/', frame.filename)]
        places = ' '.join(f'{pathlib.Path(frame.filename).name}:{frame.lineno}' for frame in frames)
        result, detail = 'FAILED', f'    {places}: {type(error).__name__}: {str(error):.1000}\n'
    print(f'{result}: {title(case)} ({time.monotonic() - started:.0f} s)\n{detail}', end='', flush=True)
    return ['exception' if result == 'passed' and is_exception(case.file, entry) else result for entry in case.entries]


def import_cases(directory):
    for file in sorted(pathlib.Path(__file__).parent.glob(f'{directory}/*.py')):
        importlib.import_module(f'{directory}.{file.stem}')


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('only', nargs='?', default='', help='a regular expression for the titles of the cases to run')
    parser.add_argument('--jobs', type=int, default=16, help='cases at a time, besides the slow ones')
    parser.add_argument('--without', action='append', default=[], choices=['dns', 'image-volumes', 'our-apiserver', 'our-cluster'], help='what the cluster lacks')
    parser.add_argument('--regressions', action='store_true', help='run the cases for faults of earlier releases instead')
    parser.add_argument('--patience', type=int, default=notation.PATIENCE, help='seconds that a wait may take')
    parser.add_argument('--list', type=pathlib.Path, help='only compare the cases with this conformance.yaml')
    options = parser.parse_args()
    notation.PATIENCE = options.patience
    import_cases('cases')
    check_exceptions(CASES)
    if options.regressions:
        CASES.clear()
        import_cases('regressions')
    if options.list:
        return check_list(options.list)

    cluster, chosen = Cluster(options.without), [case for case in CASES if re.search(options.only, title(case))]
    with ThreadPoolExecutor(len(CASES)) as slow, ThreadPoolExecutor(options.jobs) as parallel:
        futures = [(slow if case.pace == 'slow' else parallel).submit(run, cluster, case) for case in chosen if case.pace != 'serial']
    results = [future.result() for future in futures] + [run(cluster, case) for case in chosen if case.pace == 'serial']
    counts, total = collections.Counter(sum(results, [])), sum(len(case.entries) for case in CASES)
    passed, excepted, failed = counts['passed'], counts['exception'], counts['FAILED']
    print(f'{total} entries: {passed} passed, {excepted} exceptions whose weaker cases passed, {failed} failed, {total - passed - excepted - failed} not run')
    return passed + excepted and not failed


if __name__ == '__main__':
    sys.exit(0 if main() else 1)
