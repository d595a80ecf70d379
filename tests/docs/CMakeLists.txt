# The manual: its links and page lengths, and the examples of the README and the guide.
set(here ${CMAKE_CURRENT_SOURCE_DIR})
skv_test(docs.links default NO_SANITIZER COMMAND ${PYTHON3} ${here}/test_links.py)
skv_test(docs.features default NO_SANITIZER COMMAND ${PYTHON3} ${here}/test_features.py)
skv_test(docs.examples integration LABELS normal-priority COMMAND ${PYTHON3} ${here}/test_examples.py ${build})
skv_test(docs.site integration NO_SANITIZER COMMAND ${PYTHON3} ${here}/test_site.py)
